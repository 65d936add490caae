package site

import (
	"bytes"
	encoding "encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// PatroniAuth is the user and the password of Patroni's API.
const PatroniAuth = "operator:password-of-patroni"

// PatroniConfig has the node's id, host, folder, the ports of the API and of PostgreSQL, etcd's address
// and the folder of PostgreSQL's programs. The plain loop can make a replica diverge. It is then cloned again, because
// pg_rewind can leave it unable to start.
const PatroniConfig = `scope: prod
name: member-%[1]s
etcd3: {host: "%[6]s"}
restapi:
  listen: %[2]s:%[4]s
  connect_address: %[2]s:%[4]s
  cafile: %[3]s/bundle.crt
  certfile: %[3]s/tls.crt
  keyfile: %[3]s/tls.key
  verify_client: required
  authentication: {username: operator, password: password-of-patroni}
bootstrap:
  dcs: {loop_wait: 2, postgresql: {remove_data_directory_on_diverged_timelines: true}}
  initdb: [no-sync]
postgresql:
  listen: %[2]s:%[5]s
  connect_address: %[2]s:%[5]s
  data_dir: %[3]s/data
  bin_dir: %[7]s
  pgpass: %[3]s/pgpass
  use_unix_socket: true
  use_unix_socket_repl: true
  pg_hba: ["local all all trust", "local replication all trust", "hostssl all all 127.0.0.0/8 trust clientcert=verify-ca", "hostssl replication all 127.0.0.0/8 trust clientcert=verify-ca"]
  authentication:
    superuser: {username: postgres, sslmode: verify-full, sslrootcert: %[3]s/bundle.crt, sslcert: %[3]s/tls.crt, sslkey: %[3]s/tls.key}
    replication: {username: postgres, sslmode: verify-full, sslrootcert: %[3]s/bundle.crt, sslcert: %[3]s/tls.crt, sslkey: %[3]s/tls.key}
  parameters: {unix_socket_directories: %[3]s, ssl: "on", ssl_ca_file: %[3]s/bundle.crt, ssl_cert_file: %[3]s/tls.crt, ssl_key_file: %[3]s/tls.key}
`

// StartPatroni starts three nodes with mutual TLS for the API and for PostgreSQL.
func StartPatroni(t *testing.T) *Cluster {
	t.Helper()
	etcd := rig.Foreign(t, "etcd")
	programs := foreign.PostgresPrograms(t)
	store := rig.FreePorts(t, 2)
	rig.LaunchForeign(t, etcd, harness.EtcdMember{Name: "a", Data: t.TempDir(), ClientURL: "http://" + store[0], PeerURL: "http://" + store[1]}.Args()...)
	c, ports := NewMachines(t, "patroni", 3), foreign.ReservePorts(t, 2)
	for _, s := range c.All {
		dir := foreign.PatroniHome(t, c.Services, s)
		conf := filepath.Join(dir, "patroni.yml")
		foreign.WriteFile(t, conf, fmt.Sprintf(PatroniConfig, s.ID, s.Host, dir, ports[0], ports[1], store[0], programs), 0o644)
		c.Launch(t, s, foreign.Tool(t, "env"), "HOME="+dir, foreign.Tool(t, "patroni"), conf)
	}
	c.TLSDir = filepath.Join(c.Dir, "{node}")
	system := &Cluster{
		Machines: c, Flags: []string{"--set", "port=" + ports[0], "--set", "pg_port=" + ports[1]}, Secrets: []string{"PATRONI_AUTH=" + PatroniAuth},
		Ready:   func(s *foreign.Service) error { return c.HTTPS(http.MethodGet, s.Host+":"+ports[0]+"/readiness", "") },
		Client:  func(n int) Client { return &PostgresWriter{Machines: c, Port: ports[1], At: n} },
		ownView: askPatronictl(c),
		endanger: func() error {
			pause := func(s *foreign.Service) error {
				return c.HTTPS(http.MethodPatch, PatroniAuth+"@"+s.Host+":"+ports[0]+"/config", `{"pause": true}`)
			}
			if pause(c.All[0]) == nil {
				return nil
			}
			return pause(c.All[1])
		},
	}
	t.Cleanup(func() { // a paused Patroni leaves its PostgreSQL running
		for _, s := range c.All {
			s.Stop()
			text, _ := os.ReadFile(filepath.Join(c.Dir, s.ID, "data", "postmaster.pid"))
			first, _, _ := bytes.Cut(text, []byte("\n"))
			if pid, err := strconv.Atoi(string(first)); err == nil && pid > 1 {
				_ = syscall.Kill(pid, syscall.SIGQUIT)
			}
		}
	})
	system.AwaitReady(t, c.All...)
	return system
}

// cloneReplicasAgain repairs a cluster after the plain loop. Its failovers can leave a replica on an
// abandoned timeline without Patroni noticing, and a roll rightly refuses to begin beside that.
func cloneReplicasAgain(t *testing.T, c *Cluster) {
	t.Helper()
	portFlag := slices.IndexFunc(c.Flags, func(flag string) bool { return strings.HasPrefix(flag, "port=") })
	port := strings.TrimPrefix(c.Flags[portFlag], "port=")
	for _, s := range c.All {
		api := PatroniAuth + "@" + s.Host + ":" + port
		if c.HTTPS(http.MethodGet, api+"/leader", "") == nil {
			continue
		}
		marker := filepath.Join(c.Dir, s.ID, "data", "before-the-clone")
		rig.Eventually(t, time.Minute, func() error {
			if err := os.WriteFile(marker, nil, 0o644); err != nil {
				return err // Patroni may be cloning the replica by itself.
			}
			return c.HTTPS(http.MethodPost, api+"/reinitialize", "{}")
		})
		rig.Eventually(t, time.Minute, func() error {
			if _, err := os.Stat(marker); err == nil {
				return errors.New("the replica still has its former data")
			}
			return nil
		})
		c.AwaitReady(t, s)
	}
}

// PostgresWriter commits transactions on the primary, which it finds as libpq does for
// target_session_attrs=read-write.
type PostgresWriter struct {
	*Machines

	Port string
	At   int
	conn net.Conn
}

// Write commits one transaction.
func (w *PostgresWriter) Write() error {
	for try := 0; w.conn == nil && try < len(w.All); try++ {
		w.At = (w.At + 1) % len(w.All)
		if w.connect(w.All[w.At].Host) != nil {
			w.Close()
		}
	}
	if w.conn == nil {
		return errors.New("no node accepts writes")
	}
	err := w.Query("select txid_current()")
	if err != nil {
		w.Close()
	}
	return err
}

func (w *PostgresWriter) connect(host string) error {
	raw, err := net.DialTimeout("tcp", net.JoinHostPort(host, w.Port), requestLimit)
	if err != nil {
		return err
	}
	_ = raw.SetDeadline(time.Now().Add(requestLimit))
	_, _ = raw.Write(postgresMessage("", "\x04\xd2\x16\x2f")) // SSLRequest; the handshake fails too if this does
	_, _ = raw.Read(make([]byte, 1))
	if w.conn, err = w.secure(raw, host); err != nil {
		return err
	}
	if _, err = w.exchange(postgresMessage("", "\x00\x03\x00\x00user\x00postgres\x00\x00")); err != nil {
		return err
	}
	row, err := w.exchange(postgresMessage("Q", "select pg_is_in_recovery()\x00"))
	if err == nil && !bytes.HasSuffix(row, []byte("f")) {
		err = errors.New("it is a replica")
	}
	return err
}

// Query runs a statement on the connection that Write has opened.
func (w *PostgresWriter) Query(text string) error {
	_, err := w.exchange(postgresMessage("Q", text+"\x00"))
	return err
}

func postgresMessage(kind, body string) []byte {
	return append(encoding.BigEndian.AppendUint32([]byte(kind), uint32(4+len(body))), body...)
}

// exchange sends a message, and returns the last row before ReadyForQuery.
func (w *PostgresWriter) exchange(message []byte) (row []byte, err error) {
	_ = w.conn.SetDeadline(time.Now().Add(requestLimit))
	if _, err = w.conn.Write(message); err != nil {
		return nil, err
	}
	for head := make([]byte, 5); ; {
		if _, err = io.ReadFull(w.conn, head); err != nil {
			return nil, err
		}
		body := make([]byte, encoding.BigEndian.Uint32(head[1:])-4)
		if _, err = io.ReadFull(w.conn, body); err != nil {
			return nil, err
		}
		switch head[0] {
		case 'D':
			row = body
		case 'E':
			_, text, _ := bytes.Cut(body, []byte("\x00M"))
			text, _, _ = bytes.Cut(text, []byte{0})
			return nil, errors.New(string(text))
		case 'Z':
			return row, nil
		}
	}
}

// Close closes the connection. The next write opens a new one.
func (w *PostgresWriter) Close() {
	if w.conn != nil {
		_ = w.conn.Close()
	}
	w.conn = nil
}
