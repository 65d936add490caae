//go:build unix

package main

import (
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// site is a cluster of the nodes a, b and c. Its client shop writes to the table orders.
type site struct {
	*testing.T

	dir      string
	members  map[string]string
	net      *inmemory.Network // nil with real processes
	run      func(args []string) (code int, said string)
	machines map[string]*siteMachine
	failures atomic.Int64 // of the client shop
}

type siteMachine struct {
	options  node.Options
	powerOff func()
}

// siteMembers returns addresses in memory. For a loopback address, the commands would take the dialer of a port forward.
func siteMembers() map[string]string {
	return map[string]string{"a": "https://192.0.2.1:8433", "b": "https://192.0.2.2:8433", "c": "https://192.0.2.3:8433"}
}

// newSite returns a site in virtual time, whose clients need no grants.
func newSite(t *testing.T) *site {
	t.Helper()
	s := newClosedSite(t)
	s.do("access default all --yes")
	return s
}

// newClosedSite returns a site as it is by default: shop and audit reach no table.
func newClosedSite(t *testing.T) *site {
	t.Helper()
	s := &site{T: t, dir: t.TempDir(), members: siteMembers(), net: inmemory.NewNetwork(), machines: map[string]*siteMachine{}}
	s.run = s.runInMemory
	s.do("certs gen --dir DIR/certs --cluster x --client shop=writer --client audit=reader --node a=192.0.2.1 --node b=192.0.2.2 --node c=192.0.2.3")
	for id := range siteMembers() {
		s.machines[id] = &siteMachine{options: s.nodeOptions(id)}
		s.boot(id)
		t.Cleanup(func() { s.machines[id].powerOff() })
	}
	_, err := contexts.WriteContext(filepath.Join(s.dir, "config.toml"), "x", s.contextOf("admin"))
	s.check(err)
	s.do("wait ready")
	s.do("tables create orders --history 1h")
	return s
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) pass(d time.Duration) { sleep.For(s.Context(), d) }

func (s *site) nodeOptions(id string) node.Options {
	c, files := config.Default(), pki.NodeFiles(filepath.Join(s.dir, "certs"), id)
	c.Node.ID, c.Node.Data, c.Node.Zone, c.Node.Advertise = id, filepath.Join(s.dir, id, "data"), "zone-"+id, siteMembers()[id]
	c.Node.Listen = config.HostPort(c.Node.Advertise)
	c.TLS.CA, c.TLS.Cert, c.TLS.Key = files.CA, files.Cert, files.Key
	c.Disk = config.Disk{Ballast: "1MiB", Reserve: "16MiB", Cache: "8MiB"}
	c.Cluster.Name, c.Cluster.Members = "x", siteMembers()
	return node.Options{
		Config: c, Version: "test", Log: slog.New(slog.DiscardHandler), Disk: vfs.NewMem(), Dial: s.net.DialFrom("192.0.2.9"),
		Listen: func(_ context.Context, _, address string) (net.Listener, error) { return s.net.Listen(address), nil },
	}
}

func (s *site) boot(id string) {
	m := s.machines[id]
	off := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { _ = node.Run(context.Background(), off, m.options) }) // the clients notice a node that fails
	m.powerOff = sync.OnceFunc(func() {
		close(off)
		running.Wait()
	})
}

func (s *site) contextOf(name string) contexts.ClusterContext {
	files, members := pki.ClientFiles(filepath.Join(s.dir, "certs"), name), s.members
	return contexts.ClusterContext{Endpoints: []string{members["a"], members["b"], members["c"]}, CA: files.CA, Cert: files.Cert, Key: files.Key}
}

func (s *site) connect(name string) *client.Client {
	sh := s.app(&strings.Builder{})
	cl, err := sh.Selector().TargetAt(s.contextOf(name)).Connect()
	s.check(err)
	s.Cleanup(cl.Close)
	return cl
}

// work starts the client shop.
func (s *site) work() {
	cl := s.connect("shop")
	var working sync.WaitGroup
	working.Go(func() {
		for sleep.For(s.Context(), 250*time.Millisecond) {
			ctx, cancel := context.WithTimeout(s.Context(), 2*time.Second)
			_, err := cl.Put(ctx, "orders", "k", []byte("v"), client.WriteOptions{})
			cancel()
			if err != nil {
				s.failures.Add(1)
			}
		}
	})
	s.Cleanup(working.Wait)
}

func (s *site) app(out *strings.Builder) *app {
	variables := map[string]string{"TIDAL_CONFIG": filepath.Join(s.dir, "config.toml")}
	a := &app{console.App{
		Stdin: strings.NewReader(""), Stdout: out, Stderr: out, Version: "test", Levels: levels,
		Env: func(name string) (string, bool) { return variables[name], variables[name] != "" },
	}}
	if s.net != nil {
		a.Dial = s.net.DialFrom("192.0.2.9")
	}
	return a
}

// tidal runs a command line, in which DIR stands for the site's folder. It returns all that the command prints.
func (s *site) tidal(line string) (code int, said string) {
	return s.run(strings.Fields(strings.ReplaceAll(line, "DIR", s.dir)))
}

func (s *site) runInMemory(args []string) (code int, said string) {
	var out strings.Builder
	err := s.app(&out).runLine(s.Context(), append([]string{"tidal"}, args...))
	if err != nil {
		(&console.App{Stderr: &out}).ReportError(err)
	}
	return int(fault.CodeOf(err)), out.String()
}

// do runs a command line that must succeed.
func (s *site) do(line string) {
	s.Helper()
	s.expect(line, 0, "")
}

func lastWord(text string) string {
	words := strings.Fields("- " + text)
	return words[len(words)-1]
}

// expect runs a command line that must end with a code, and print a match of a regular expression.
func (s *site) expect(line string, code int, pattern string) string {
	s.Helper()
	got, said := s.tidal(line)
	if got != code || !regexp.MustCompile(pattern).MatchString(said) {
		s.Fatalf("tidal %.100s: exit code %d, want %d and %q:\n%s", line, got, code, pattern, said)
	}
	return said
}

// startRoll begins a roll of node b, whose operator then falls silent.
func (s *site) startRoll() {
	cluster := store.Cluster{Client: s.connect("admin")}
	v, err := cluster.View(s.Context())
	s.check(err)
	plan, err := plans.New(v, plans.Options{Only: []string{"b"}, MaxUnavailable: 1, Stall: 3 * time.Second, Driver: plans.DriverInPlace})
	s.check(err)
	data, err := json.Marshal(plan)
	s.check(err)
	_, err = cluster.Client.ChangeRoll(s.Context(), api.RollStart, 0, api.RollChange{By: "ann", Data: data})
	s.check(err)
}
