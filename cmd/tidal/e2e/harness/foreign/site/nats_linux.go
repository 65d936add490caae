package site

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// StartNATS starts three servers with mutual TLS, and a stream with three replicas.
func StartNATS(t *testing.T) *Cluster {
	t.Helper()
	return StartNATSProgram(t, rig.Foreign(t, "nats-server"))
}

// StartNATSProgram is like StartNATS, for any version.
func StartNATSProgram(t *testing.T, bin string) *Cluster {
	t.Helper()
	rig.Foreign(t, "nats") // for the profile's commands
	c, ports := NewMachines(t, "nats-server", 3), foreign.ReservePorts(t, 3)
	var routes []string
	for _, s := range c.All {
		routes = append(routes, net.JoinHostPort(s.Host, ports[1]))
	}
	for _, s := range c.All {
		server := serverconfig.NATS{
			Name:           "server-" + s.ID,
			ClientAddress:  net.JoinHostPort(s.Host, ports[0]),
			MonitorAddress: net.JoinHostPort(s.Host, ports[2]),
			RouteAddress:   net.JoinHostPort(s.Host, ports[1]),
			Routes:         routes,
			StoreDir:       filepath.Join(c.Dir, s.ID),
			ClientTLS:      serverconfig.NATSTLS{Files: c.TLSFiles(s)},
			RouteTLS:       serverconfig.NATSTLS{Files: c.TLSFiles(s)},
			MonitorHasTLS:  true,
			AtTop:          []string{`lame_duck_duration: "30s"`, `lame_duck_grace_period: "2s"`},
		}
		conf := filepath.Join(c.Dir, s.ID+".conf")
		foreign.WriteFile(t, conf, server.File(), 0o600)
		c.Launch(t, s, bin, "-c", conf)
	}
	system := &Cluster{
		Machines: c, clients: 30, Flags: []string{"--set", "port=" + ports[0], "--set", "monitor_port=" + ports[2], "--set", "monitor_scheme=https"},
		Ready:  func(s *foreign.Service) error { return c.HTTPS(http.MethodGet, s.Host+":"+ports[2]+"/healthz", "") },
		Client: func(int) Client { return &NATSWriter{Machines: c, Port: ports[0]} },

		ownView:   askNATS(t, c, ports[0]),
		DrainMark: "Entering lame duck mode",
	}
	system.AwaitReady(t, c.All...)
	admin := &NATSWriter{Machines: c, Port: ports[0]}
	defer admin.Close()
	rig.Eventually(t, time.Minute, func() error {
		return admin.Request("$JS.API.STREAM.CREATE.load", `{"name":"load","subjects":["load"],"num_replicas":3}`)
	})
	return system
}

// NATSWriter publishes to a stream, and waits for the acknowledgement.
type NATSWriter struct {
	*Machines

	Port    string
	conn    net.Conn
	replies chan string // closed when the server has closed the connection
}

// Write publishes one message to the stream load.
func (w *NATSWriter) Write() error { return w.Request("load", "x") }

// Request sends a request to JetStream, and fails unless the reply reports success.
func (w *NATSWriter) Request(subject, body string) (err error) {
	select {
	case <-w.replies:
		w.Close()
	default:
	}
	// NATS' own clients shuffle the servers too. In a fixed order all would gather on the last one, and be busy
	// connecting while it hands over.
	for _, i := range rand.Perm(len(w.All)) {
		if w.conn == nil {
			err = w.connect(w.All[i].Host)
		}
	}
	if w.conn == nil {
		return err
	}
	_, _ = fmt.Fprintf(w.conn, "PUB %s %s %d\r\n%s\r\n", subject, w.inbox(), len(body), body) // a failure closes replies
	select {
	case reply, open := <-w.replies:
		if open && strings.HasPrefix(reply, "{") && !strings.Contains(reply, `"error"`) {
			return nil
		} else if open {
			return errors.New(strings.TrimSpace(reply))
		}
		err = errors.New("the connection was closed")
	case <-time.After(requestLimit):
		err = errors.New("no reply")
	}
	w.Close()
	return err
}

func (w *NATSWriter) inbox() string { return fmt.Sprintf("_INBOX.%p", w.replies) }

func (w *NATSWriter) connect(host string) error {
	raw, err := net.DialTimeout("tcp", net.JoinHostPort(host, w.Port), requestLimit)
	if err != nil {
		return err
	}
	_ = raw.SetDeadline(time.Now().Add(requestLimit))
	_, _ = bufio.NewReader(raw).ReadString('\n') // INFO precedes the handshake, which fails too if this does
	conn, err := w.secure(raw, host)
	if err != nil {
		return err
	}
	w.replies = make(chan string, 1)
	_, err = io.WriteString(conn, `CONNECT {"verbose":false,"headers":true,"no_responders":true}`+"\r\nSUB "+w.inbox()+" 1\r\n")
	if err = cmp.Or(err, conn.SetDeadline(time.Time{})); err != nil {
		return errors.Join(err, conn.Close())
	}
	w.conn = conn
	go readNATS(conn, w.replies)
	return nil
}

// readNATS passes on the first line of each message.
func readNATS(conn net.Conn, replies chan<- string) {
	defer close(replies)
	for lines := bufio.NewScanner(conn); lines.Scan(); {
		switch verb, _, _ := strings.Cut(lines.Text(), " "); verb {
		case "PING":
			_, _ = io.WriteString(conn, "PONG\r\n")
		case "MSG", "HMSG":
			if lines.Scan() {
				replies <- lines.Text()
			}
		}
	}
}

// Close closes the connection. The next request opens a new one.
func (w *NATSWriter) Close() {
	if w.conn != nil {
		_ = w.conn.Close()
	}
	w.conn, w.replies = nil, nil
}
