package load_test

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// TestIdleConnectionsLeaveDescriptors opens more connections than a node has descriptors, and none of them begins its
// TLS handshake. The node still flushes, and a peer and a new client connect.
func TestIdleConnectionsLeaveDescriptors(t *testing.T) {
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{Nodes: 2, Joiners: 1, Direct: true})
	c.Nodes[0].Enter = []string{"sh", "-c", `ulimit -n 256 && exec "$@"`, "sh"}
	c.StartAll(t)
	table := c.CreateTables(t, 1)[0]
	for range 400 {
		conn, err := net.DialTimeout("tcp", c.Nodes[0].Listen, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	value := make([]byte, 200_000)
	for i := range 100 { // more than a memtable
		rand.Read(value)
		rig.Eventually(t, time.Minute, func() error {
			a, err := c.Call(0, http.MethodPut, fmt.Sprintf("/v1/tables/%s/rows/%d", table, i), string(value), nil)
			if err == nil && a.Status/100 != 2 {
				err = fmt.Errorf("write %d: %s", i, a)
			}
			return err
		})
	}
	c.JoinEmpty(t, c.Nodes[1])
	c.Clients[0].CloseIdleConnections()
	metrics := c.Must(t, 0, http.MethodGet, "/metrics", "", nil).Body
	for _, want := range []string{`tidal_connections_limit 128`, `tidal_connections_shed_total [23]\d\d`} {
		if !regexp.MustCompile(`(?m)^` + want + `$`).Match(metrics) {
			t.Errorf("no metric %s", want)
		}
	}
	log, err := os.ReadFile(c.Nodes[0].LogFile)
	if err != nil || strings.Contains(string(log), "too many open files") || !strings.Contains(string(log), "too many client connections") {
		t.Errorf("the node ran out of descriptors, or does not log that it closes connections: %v", err)
	}
}
