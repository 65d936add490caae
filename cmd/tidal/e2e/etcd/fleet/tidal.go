package fleet

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"tidal/cmd/tidal/e2e/harness"
)

// Soak is the time between a member's return and the next step of a change.
const Soak = 3 * time.Second

// Tidal is a cluster of tidal with the history table etcd.
type Tidal struct {
	*Site

	flags []string
}

// StartTidal starts three nodes. flags go to tidal serve.
func StartTidal(t *testing.T, tr Transport, flags ...string) *Tidal {
	t.Helper()
	c := &Tidal{Site: newSite(t, tr), flags: flags}
	c.start(founders)
	c.Run("tables", "create", "etcd", "--history", "1h")
	if tr == MutualTLS { // The certificate is older than the cluster, so it gets its table now.
		c.Run("access", "grant", "app=writer", "--table", "etcd")
	}
	for _, name := range founders {
		c.awaitRead(name)
	}
	return c
}

// start starts new nodes, and waits until they are ready. Those that are no founders join.
func (c *Tidal) start(names []string) {
	c.t.Helper()
	list := mapped(founders, func(name string) string { return name + "=" + c.url(name) })
	for _, name := range names {
		node := harness.Node{ID: name, Data: filepath.Join(c.Dir, name), Cluster: "test", URL: c.url(name), TLS: c.ifTLS(c.certs().Node(name))}
		args := append([]string{Binary(c.t)}, node.Args()...)
		args = append(args, "--cluster-members", strings.Join(list, ","), "--disk-ballast", "16MiB", "--disk-reserve", "64MiB")
		c.processes[name] = NewProcess(c.t, c.Dir, name, append(args, c.flags...)...)
		c.processes[name].Start()
	}
	c.members = append(c.members, names...)
	c.AwaitReady(names...)
}

// Run runs a command of tidal against the cluster, and returns its output.
func (c *Tidal) Run(args ...string) string {
	c.t.Helper()
	args = append([]string{Binary(c.t)}, args...)
	for _, url := range c.URLs() {
		args = append(args, "--endpoint", url)
	}
	args = append(args, c.ifTLS(c.certs().Client("admin")).Flags()...)
	return Run(c.t, args...)
}

// AwaitReady waits until nodes are ready.
func (c *Tidal) AwaitReady(names ...string) {
	c.t.Helper()
	nodes := mapped(names, func(name string) string { return "--node=" + name })
	c.Run(append([]string{"wait", "ready", "--timeout", patience.String()}, nodes...)...)
}

// StartProxy starts a proxy with the certificate in a folder, and returns its address once it is ready.
func (c *Tidal) StartProxy(dir string, flags ...string) string {
	c.t.Helper()
	address := Address(c.t)
	args := append([]string{Binary(c.t), "proxy", "--listen", address}, flags...)
	if dir != "" {
		args = append(args, "--dir", dir)
	}
	p := NewProcess(c.t, c.Dir, "proxy-"+address, args...)
	p.Start()
	p.Await("the proxy", func(ctx context.Context) error {
		etcd, err := clientv3.New(clientv3.Config{Endpoints: []string{address}, Logger: zap.NewNop()})
		if err != nil {
			return err
		}
		defer etcd.Close()
		_, err = etcd.Get(ctx, "health")
		return err
	})
	return address
}

// StartFileProxy is StartProxy with the files of ClientFiles, and only the first member as its endpoint.
func (c *Tidal) StartFileProxy(flags ...string) string {
	c.t.Helper()
	dir := ""
	if c.transport == MutualTLS {
		files := c.ClientFiles()
		dir = filepath.Dir(files.Cert)
		Must(c.t, os.Symlink(files.CA, filepath.Join(dir, "ca.crt")))
	}
	return c.StartProxy(dir, append(flags, "--endpoint", c.URLs()[0])...)
}

// Enrol turns automatic certificates with a lifetime on, and returns the folder of a new client.
func (c *Tidal) Enrol(life time.Duration) string {
	c.t.Helper()
	c.Run("certs", "auto", "on", "--cert-ttl", life.String(), "--dir", string(c.certs()))
	token := regexp.MustCompile(`\S{100,}`).FindString(c.Run("certs", "token", "client", "enrolled=writer", "--table", "etcd"))
	dir := filepath.Join(c.Dir, "enrolled")
	Run(c.t, Binary(c.t), "certs", "enrol", token, "--dir", dir)
	return dir
}

// Rotate replaces the authority.
func (c *Tidal) Rotate() {
	c.t.Helper()
	c.Run("certs", "rotate", "--dir", string(c.certs()), "--soak", "5s")
}

// KillEach kills every node in turn, and starts it again after the others have taken over.
func (c *Tidal) KillEach() {
	c.t.Helper()
	c.killEach(func(name string) { c.AwaitReady(name) })
}

// Owner returns the node that owns the table, or "".
func (c *Tidal) Owner() string {
	c.t.Helper()
	var table struct{ Owner string }
	Must(c.t, json.Unmarshal([]byte(c.Run("tables", "show", "etcd", "-o", "json")), &table))
	return table.Owner
}

// RollInPlace restarts every node with tidal roll, which by default fails if a node refuses a request. It returns
// the report.
func (c *Tidal) RollInPlace(flags ...string) string {
	c.t.Helper()
	return c.Run(append([]string{"roll", "--yes", "--settle", Soak.String()}, flags...)...)
}

// Restart stops a node by a signal, starts it again and waits until it is ready.
func (c *Tidal) Restart(name string, signal syscall.Signal) {
	c.t.Helper()
	c.processes[name].Stop(signal)
	c.processes[name].Start()
	c.AwaitReady(name)
}

// RollBySIGTERM stops and starts every node.
func (c *Tidal) RollBySIGTERM() {
	c.t.Helper()
	for _, name := range c.members {
		c.Restart(name, syscall.SIGTERM)
		<-time.After(Soak)
	}
}

// Renew gives every node a new key and certificate.
func (c *Tidal) Renew() {
	c.t.Helper()
	c.renewFiles()
	c.Run("certs", "reload")
}

// Scale adds two nodes, and then removes two founders, so that replicas and clients have to move.
func (c *Tidal) Scale() {
	c.t.Helper()
	c.start(joiners)
	<-time.After(Soak)
	c.Run(append([]string{"node", "remove", "--yes"}, leavers...)...)
	for _, name := range leavers {
		c.processes[name].AwaitExit()
	}
	c.members = slices.DeleteFunc(c.members, func(name string) bool { return slices.Contains(leavers, name) })
}
