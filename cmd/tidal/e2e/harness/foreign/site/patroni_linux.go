package site

import (
	"bytes"
	encoding "encoding/binary"
	"errors"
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

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// PatroniAuth is the user and the password of Patroni's API.
const PatroniAuth = "operator:password-of-patroni"

// PatroniNode returns a node with mutual TLS for the API and for PostgreSQL. Its home comes from foreign.PatroniHome.
func PatroniNode(t *testing.T, s *foreign.Service, home, apiPort, postgresPort string, store serverconfig.Section) serverconfig.Patroni {
	t.Helper()
	files := foreign.FilesInPatroniHome(home)
	login := serverconfig.Section{"username": "postgres", "sslmode": "verify-full", "sslrootcert": files.CA, "sslcert": files.Cert, "sslkey": files.Key}
	apiUser, apiPassword, _ := strings.Cut(PatroniAuth, ":")

	return serverconfig.Patroni{
		Scope:    "prod",
		Name:     "member-" + s.ID,
		Home:     home,
		Programs: foreign.PostgresPrograms(t),
		Store:    store,

		APIAddress: net.JoinHostPort(s.Host, apiPort),
		APITLS:     files,
		InAPI: serverconfig.Section{
			"verify_client":  "required",
			"authentication": serverconfig.Section{"username": apiUser, "password": apiPassword},
		},
		// Patroni 4 takes the certificate with which it asks the other members only from this section.
		AtTop: serverconfig.Section{"ctl": serverconfig.Section{"cacert": files.CA, "certfile": files.Cert, "keyfile": files.Key}},

		PostgresAddress: net.JoinHostPort(s.Host, postgresPort),
		PostgresTLS:     files,
		SocketDir:       home,
		InPostgres:      serverconfig.Section{"use_unix_socket": true, "use_unix_socket_repl": true},
		Superuser:       login,
		Replicator:      login,
		//nolint:dupword // In pg_hba.conf, the first "all" is the database, and the second the user.
		HostRules: []string{
			"local all all trust",
			"local replication all trust",
			"hostssl all all 127.0.0.0/8 trust clientcert=verify-ca",
			"hostssl replication all 127.0.0.0/8 trust clientcert=verify-ca",
		},

		// The plain loop can make a replica diverge. It is then cloned again, because pg_rewind can leave it unable to start.
		Shared: serverconfig.Section{"loop_wait": 2, "postgresql": serverconfig.Section{"remove_data_directory_on_diverged_timelines": true}},
	}
}

// StartPatroni starts three nodes with mutual TLS for the API and for PostgreSQL.
func StartPatroni(t *testing.T) *Cluster {
	t.Helper()
	return StartPatroniWith(t, foreign.Tool(t, "patroni"), foreign.PostgresPrograms(t))
}

// StartPatroniWith is like StartPatroni, for any Patroni, and the folder of any PostgreSQL's programs.
func StartPatroniWith(t *testing.T, program, postgresPrograms string) *Cluster {
	t.Helper()
	store := serverconfig.Section{"host": foreign.StartPatroniStore(t)}
	c, ports := NewMachines(t, "patroni", 3), foreign.ReservePorts(t, 2)
	for _, s := range c.All {
		home := foreign.PatroniHome(t, c.Services, s)
		node := PatroniNode(t, s, home, ports[0], ports[1], store)
		node.Programs = postgresPrograms
		c.LaunchPatroni(t, s, program, node)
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
