package server_test

import (
	"bufio"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// budgetFixture is a server that takes 8 connections, and admits 4 of one client.
type budgetFixture struct {
	*fixture

	t    *testing.T
	port *pipe
}

type budgetClient struct {
	net.Conn

	t *testing.T
	r *bufio.Reader
}

func newBudgetFixture(t *testing.T) *budgetFixture {
	t.Helper()
	g := newFixture(t)
	g.health = api.Health{Status: "ok"}
	g.role = api.RoleWriter
	g.LimitConnections(8)
	return &budgetFixture{g, t, g.listen(t, nil)}
}

// connect opens a connection a moment after the previous one. wrap changes the server's end.
func (g *budgetFixture) connect(wrap ...func(net.Conn) net.Conn) *budgetClient {
	<-time.After(time.Millisecond)
	here, there := net.Pipe()
	g.t.Cleanup(func() { _ = here.Close() })
	for _, f := range wrap {
		there = f(there)
	}
	g.port.conns <- there
	synctest.Wait()
	return &budgetClient{here, g.t, bufio.NewReader(here)}
}

func (c *budgetClient) get(path string) (status int, body string) {
	c.t.Helper()
	_, _ = io.WriteString(c, "GET "+path+" HTTP/1.1\r\nHost: a\r\n\r\n")
	return readResponse(c.t, c.r)
}

func (c *budgetClient) closed() bool {
	synctest.Wait()
	_ = c.SetReadDeadline(time.Now().Add(time.Microsecond))
	defer c.SetReadDeadline(time.Time{})
	_, err := c.r.Peek(1)
	return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
}

func TestConnectionsThatDoNoWorkAreClosedOldestFirst(t *testing.T) {
	for name, open := range map[string]func(*budgetFixture) *budgetClient{
		"silent": func(g *budgetFixture) *budgetClient { return g.connect() },
		"no handshake": func(g *budgetFixture) *budgetClient {
			return g.connect(func(c net.Conn) net.Conn { return tls.Server(c, &tls.Config{}) })
		},
		"half a request": func(g *budgetFixture) *budgetClient {
			c := g.connect()
			_, _ = io.WriteString(c, "GET /v1/tables HTTP/1.1\r\n")
			return c
		},
		"health check": func(g *budgetFixture) *budgetClient {
			c := g.connect()
			c.get("/health")
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newBudgetFixture(t)
				worker := g.connect()
				worker.get(rowK)
				<-time.After(time.Second)
				var all []*budgetClient
				for range 20 {
					all = append(all, open(g))
				}
				for i, c := range all {
					if got, want := c.closed(), i < 13; got != want {
						t.Errorf("connection %d: closed is %t", i, got)
					}
				}
				if worker.closed() {
					t.Error("the working client was displaced")
				}
				if n, logged := g.ConnectionsShed(), strings.Count(g.log.String(), "too many client connections"); n != 13 || logged != 1 {
					t.Errorf("%d connections are counted as shed, in %d log lines", n, logged)
				}
			})
		})
	}
}

func TestNewClientDisplacesLongestIdleOne(t *testing.T) {
	for name, use := range map[string]func(*budgetClient){
		"http": func(c *budgetClient) { c.get("/v1/tables") },
		"lane": func(c *budgetClient) { c.get(rowK) },
		"lane that was handed back": func(c *budgetClient) {
			c.get(rowK)
			c.get("/v1/tables")
		},
		"stream": func(c *budgetClient) { openStream(c.t, c.Conn, c.r) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := newBudgetFixture(t)
				first := g.connect()
				first.get(rowK)
				var all []*budgetClient
				for range 20 {
					c := g.connect()
					use(c)
					first.get(rowK)
					all = append(all, c)
				}
				for i, c := range all {
					if got, want := c.closed(), i < 17; got != want {
						t.Errorf("connection %d: closed is %t", i, got)
					}
				}
			})
		})
	}
}

func TestBusyClientsLeaveRoomForHealthChecks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newBudgetFixture(t)
		var busy []*budgetClient
		for range 4 {
			c := g.connect()
			_, _ = io.WriteString(c, "PUT "+rowK+" HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nx")
			busy = append(busy, c)
		}
		<-time.After(time.Second)
		late := g.connect()
		if status, body := late.get(rowK); status != http.StatusTooManyRequests || !strings.Contains(body, "limit of open files") || !late.closed() {
			t.Errorf("one client too many: %d %s", status, body)
		}
		if status, body := g.connect().get("/health"); status != http.StatusOK {
			t.Errorf("/health: %d %s", status, body)
		}
		for _, c := range busy {
			_, _ = io.WriteString(c, "y")
			if status, body := readResponse(t, c.r); status != http.StatusNoContent {
				t.Errorf("a busy client: %d %s", status, body)
			}
			_ = c.Close()
		}
		if status, body := g.connect().get("/v1/tables"); status != http.StatusOK || g.ConnectionsShed() != 1 {
			t.Errorf("after the others have left: %d %s; %d shed", status, body, g.ConnectionsShed())
		}
	})
}

func TestLeakedConnectionsLeaveAShareToOthersAndAReserveToAdmins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := &budgetFixture{fixture: newFixture(t), t: t}
		g.LimitConnections(72) // 56 places, and 7 more for admins
		g.port, g.role = g.listen(t, nil), api.RoleWriter
		connect := func(client int) *budgetClient {
			g.client = "app" + strconv.Itoa(client)
			return g.connect(func(c net.Conn) net.Conn { return c })
		}
		leak := func(client int) (held int) {
			for ; held < 72; held++ {
				c := connect(client)
				if status, _ := c.get("/v1/tables"); status != http.StatusOK {
					break
				}
				_, _ = io.WriteString(c, "PUT "+rowK+" HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\nx")
				synctest.Wait() // the server must identify this client before the next one takes the fixture's name
			}
			return held
		}
		idle := connect(9)
		idle.get(rowK)
		if held := leak(1); held != 41 || idle.closed() {
			t.Errorf("the first client holds %d connections; another's idle one is closed: %t", held, idle.closed())
		}
		for i, want := range []int{11, 3, 1, 0} {
			if held := leak(i + 2); held != want {
				t.Errorf("client %d holds %d connections, want %d", i+2, held, want)
			}
		}
		g.role = api.RoleAdmin
		if status, body := connect(1).get("/v1/node/traffic"); !strings.Contains(body, `"connections":{"app1":42,"app2":11,"app3":3,"app4":1}`) {
			t.Errorf("the admin gets %d %s", status, body)
		}
		if log := g.log.String(); !strings.Contains(log, "largest_holder=app1 held=41") {
			t.Errorf("the log is %s", log)
		}
	})
}
