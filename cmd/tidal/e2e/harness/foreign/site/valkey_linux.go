package site

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// ValkeyPassword has characters that a shell would interpret.
const ValkeyPassword = `pass$word'of;valkey`

// StartValkey starts three shards of two nodes, with mutual TLS and a password.
func StartValkey(t *testing.T) *Cluster {
	t.Helper()
	return StartValkeyProgram(t, rig.Foreign(t, "valkey-server"))
}

// StartValkeyProgram is like StartValkey, for any version.
func StartValkeyProgram(t *testing.T, bin string) *Cluster {
	t.Helper()
	c, ports := NewMachines(t, "valkey-server", 6), foreign.ReservePorts(t, 2)
	ca, cert, key := c.Files(c.All[0])
	create := []string{"--tls", "--cacert", ca, "--cert", cert, "--key", key, "--cluster-replicas", "1", "--cluster-yes", "--cluster", "create"}
	for _, s := range c.All {
		node := serverconfig.Valkey{Host: s.Host, Port: ports[0], BusPort: ports[1], Password: ValkeyPassword, TLS: c.TLSFiles(s)}
		ownFiles := []string{"--cluster-config-file", filepath.Join(c.Dir, s.ID+".conf"), "--dbfilename", s.ID + ".rdb"}
		foreign.WriteFile(t, c.ValkeyFile(s), "maxmemory 1gb\n", 0o600)
		c.Launch(t, s, slices.Concat([]string{bin, c.ValkeyFile(s)}, node.Args(), ownFiles)...)
		create = append(create, net.JoinHostPort(s.Host, ports[0]))
	}
	ask := func(s *foreign.Service, command string) (string, error) {
		conn, err := dialValkey(c, net.JoinHostPort(s.Host, ports[0]))
		if err != nil {
			return "", err
		}
		defer conn.Close()
		return conn.ask(command)
	}
	for _, s := range c.All {
		rig.Eventually(t, time.Minute, func() error { _, err := ask(s, "PING"); return err })
	}
	secrets := []string{"REDISCLI_AUTH=" + ValkeyPassword}
	cmd := exec.Command(rig.Foreign(t, "valkey-cli"), create...)
	cmd.Env = append(os.Environ(), secrets...)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return &Cluster{
		Machines: c, Flags: []string{"--set", "port=" + ports[0]}, Secrets: secrets,
		Ready: func(s *foreign.Service) error {
			state, stateErr := ask(s, "CLUSTER INFO")
			link, err := ask(s, "INFO replication")
			if !strings.Contains(state, "cluster_state:ok") || (!strings.Contains(link, "role:master") && !strings.Contains(link, "master_link_status:up")) {
				return errors.Join(errors.New("not ready"), stateErr, err)
			}
			return nil
		},
		Client:  func(n int) Client { return &valkeyWriter{Machines: c, port: ports[0], seed: n} },
		ownView: askValkeyCLI(t, c, ports[0]),
	}
}

// ValkeyFile returns the configuration file of a node of StartValkey.
func (c *Machines) ValkeyFile(s *foreign.Service) string {
	return filepath.Join(c.Dir, s.ID+".valkey.conf")
}

type valkeyConn struct {
	net.Conn

	answers *bufio.Reader
}

func dialValkey(c *Machines, address string) (*valkeyConn, error) {
	raw, err := net.DialTimeout("tcp", address, requestLimit)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(address)
	secured, err := c.secure(raw, host)
	if err != nil {
		return nil, err
	}
	conn := &valkeyConn{secured, bufio.NewReader(secured)}
	if _, err = conn.ask("AUTH " + ValkeyPassword); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// ask sends a command whose answer is a string or an error.
func (c *valkeyConn) ask(command string) (string, error) {
	_ = c.SetDeadline(time.Now().Add(requestLimit))
	words := strings.Fields(command)
	request := fmt.Appendf(nil, "*%d\r\n", len(words))
	for _, w := range words {
		request = fmt.Appendf(request, "$%d\r\n%s\r\n", len(w), w)
	}
	if _, err := c.Write(request); err != nil {
		return "", err
	}
	line, err := c.answers.ReadString('\n')
	if err != nil {
		return "", err
	}
	switch text := strings.TrimSpace(line[1:]); line[0] {
	case '-':
		return "", errors.New(text)
	case '$':
		size, _ := strconv.Atoi(text)
		b := make([]byte, size+2)
		_, err = io.ReadFull(c.answers, b)
		return string(b), err
	default:
		return text, nil
	}
}

// valkeyWriter writes to each shard in turn. It follows MOVED, which is how a cluster client finds a
// primary: the command was not executed.
type valkeyWriter struct {
	*Machines

	port   string
	seed   int
	n      int
	shards [3]*valkeyConn
}

func (w *valkeyWriter) Write() (err error) {
	w.n++
	conn, key := &w.shards[w.n%3], []string{"b", "c", "a"}[w.n%3] // one in each third of the slots
	for try := 0; *conn == nil && try < len(w.All); try++ {
		w.seed++
		*conn, err = dialValkey(w.Machines, net.JoinHostPort(w.All[w.seed%len(w.All)].Host, w.port))
	}
	for hops := 0; *conn != nil; hops++ {
		if _, err = (*conn).ask("SET " + key + " 1"); err == nil {
			break
		}
		_ = (*conn).Close()
		*conn = nil
		if moved := strings.Fields(err.Error()); moved[0] == "MOVED" && hops < 5 {
			*conn, err = dialValkey(w.Machines, moved[2])
		}
	}
	return err
}

func (w *valkeyWriter) Close() {
	for _, conn := range w.shards {
		if conn != nil {
			_ = conn.Close()
		}
	}
}
