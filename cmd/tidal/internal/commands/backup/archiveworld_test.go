//go:build unix

package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/backup/archive"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/sleep"
	"tidal/node/recovery"
)

const (
	day       = 24 * time.Hour
	relayHost = "127.0.0.9"
)

// world is a cluster of real nodes, an archiver and its bucket, in virtual time.
type world struct {
	*testing.T

	link *inmemory.SlowLink // of the archiver; nil: a fast one

	random   *rand.Rand
	net      *inmemory.Network
	machines []*machine
	cl       *client.Client
	model    model

	store    *faultyStore
	options  archive.Options
	archiver *process // nil while none runs

	mu       sync.Mutex
	skews    []skew        // the last one holds
	cutOff   bool          // the archiver reaches no node
	pageTime time.Duration // that the link needs for a page of changes
	reads    int           // exports and pages of logs
	log      strings.Builder
}

// skew is the error of the clocks from a time on.
type skew struct {
	from            time.Time
	nodes, archiver time.Duration
}

type machine struct {
	id, address, dir string
	disk             vfs.FS
	stop             func() // nil while it is off
}

type process struct {
	*archive.Archiver

	store  *processStore
	cancel context.CancelFunc
	ended  chan error
}

// inWorld calls f with a cluster that has no tables and no archiver. Its disks are in memory.
func inWorld(t *testing.T, nodes int, f func(*world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := &world{T: t, net: inmemory.NewNetwork(), store: newFaultyStore(), model: newModel(), skews: []skew{{}}}
		w.options = archive.Options{Every: 10 * time.Second, BaseEvery: day, Rate: api.DefaultExportRate, Log: slog.New(slog.NewTextHandler(w, nil))}
		for i := range nodes {
			w.machines = append(w.machines, &machine{id: string(rune('a' + i)), address: fmt.Sprint("127.0.0.1:", i+1), dir: t.TempDir(), disk: vfs.NewMem()})
		}
		w.serveRelay()
		w.cl = w.connect(w.net.DialFrom("127.0.0.1"))
		defer func() {
			if t.Failed() {
				t.Log(w.logged())
			}
			w.stopArchiver(true)
			w.stopNodes(w.machines...)
		}()
		w.startNodes()
		f(w)
	})
}

func (w *world) check(err error) {
	w.Helper()
	if err != nil {
		w.Fatal(err)
	}
}

func (w *world) locked(f func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	f()
}

func (w *world) Write(p []byte) (int, error) {
	w.locked(func() { w.log.Write(p) })
	return len(p), nil
}

func (w *world) logged() (text string) {
	w.locked(func() { text = w.log.String() })
	return text
}

func (w *world) notef(format string, args ...any) {
	_, _ = fmt.Fprintf(w, "TEST %s %s\n", time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

func (w *world) pass(d time.Duration) { sleep.For(w.Context(), d) }

func (w *world) await(what string, limit time.Duration, holds func() bool) {
	w.Helper()
	for end := time.Now().Add(limit); !holds(); w.pass(min(limit/100, 5*time.Second)) {
		if time.Now().After(end) {
			w.Fatalf("waited in vain for %s", what)
		}
	}
}

func (w *world) connect(dial func(context.Context, string, string) (net.Conn, error)) *client.Client {
	o := client.Options{Dial: dial}
	for _, m := range w.machines {
		o.Endpoints = append(o.Endpoints, "http://"+m.address)
	}
	cl, err := client.New(o)
	w.check(err)
	w.Cleanup(cl.Close)
	return cl
}

// startNodes starts the nodes that are off, and waits until all are ready.
func (w *world) startNodes() {
	for _, m := range w.machines {
		if m.stop == nil {
			w.startNode(m)
		}
	}
	for _, m := range w.machines {
		w.await("node "+m.id, time.Minute, func() bool {
			health, _ := w.cl.Health(w.Context(), "http://"+m.address)
			return health.Status == "ok"
		})
	}
}

func (w *world) startNode(m *machine) {
	c := config.Default()
	c.Node.ID = m.id
	c.Node.Data = m.dir
	c.Node.Listen = m.address
	c.Node.Advertise = "http://" + m.address
	c.Node.DrainDelay = "0s"
	c.Disk = config.Disk{Ballast: "1MiB", Reserve: "16MiB", Cache: "8MiB"}
	c.Cluster.Name = "test"
	c.Cluster.Members = map[string]string{}
	for _, member := range w.machines {
		c.Cluster.Members[member.id] = "http://" + member.address
	}
	o := node.Options{
		Config: c, Version: "test", Log: slog.New(slog.DiscardHandler), Disk: m.disk, Dial: w.net.DialFrom("127.0.0.1"),
		Listen: func(context.Context, string, string) (net.Listener, error) { return w.net.Listen(m.address), nil },
	}
	ctx, cancel := context.WithCancel(w.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := node.Run(ctx, nil, o); ctx.Err() == nil {
			w.Errorf("node %s has ended: %v", m.id, err)
		}
	})
	m.stop = func() {
		cancel()
		running.Wait()
	}
}

func (w *world) stopNodes(machines ...*machine) {
	for _, m := range machines {
		if m.stop != nil {
			m.stop()
			m.stop = nil
		}
	}
}

func (w *world) copyDisk(m *machine, from, to vfs.FS) vfs.FS {
	_, err := vfs.Clone(from, to, m.dir, m.dir)
	w.check(err)
	return to
}

// takeSnapshots copies the disks of the stopped cluster. The result puts the copies back.
func (w *world) takeSnapshots() (putBack func()) {
	w.stopNodes(w.machines...)
	saved := w.model.copyOfState()
	var disks []vfs.FS
	for _, m := range w.machines {
		disks = append(disks, w.copyDisk(m, m.disk, vfs.NewMem()))
	}
	w.startNodes()
	return func() {
		w.notef("the snapshots are put back")
		w.change(func() {
			w.stopNodes(w.machines...)
			for i, m := range w.machines {
				m.disk = disks[i]
			}
			w.model.state = saved
			w.startNodes()
		})
	}
}

// recoverCluster makes a new cluster of one node from all disks.
func (w *world) recoverCluster() {
	w.stopNodes(w.machines...)
	var dirs []string
	for _, m := range w.machines {
		w.check(os.RemoveAll(m.dir)) // of an earlier recovery
		w.copyDisk(m, m.disk, vfs.Default)
		w.check(os.WriteFile(filepath.Join(m.dir, "LOCK.tidal"), nil, 0o600))
		dirs = append(dirs, m.dir)
	}
	plan, err := recovery.NewPlan(w.Context(), dirs, api.Levels{Min: 1, Max: 1 << 10})
	w.check(err)
	_, err = plan.Execute(w.Context(), recovery.Options{Version: "test"})
	plan.Close()
	w.check(err)
	w.machines = w.machines[:1]
	w.machines[0].disk = w.copyDisk(w.machines[0], vfs.Default, vfs.NewMem())
	w.startNodes()
}

func (w *world) setClocks(nodes, archiver time.Duration) {
	w.notef("the clocks are off by %s at the nodes, and by %s at the archiver", nodes, archiver)
	w.pass(time.Millisecond) // the precision of a stamp
	w.locked(func() { w.skews = append(w.skews, skew{time.Now().Truncate(time.Millisecond), nodes, archiver}) })
}

func (w *world) skewAt(t time.Time) (found skew) {
	w.locked(func() {
		for _, s := range w.skews {
			if !s.from.After(t) {
				found = s
			}
		}
	})
	return found
}

func (w *world) cutArchiverOff() (end func()) {
	w.locked(func() { w.cutOff = true })
	return func() { w.locked(func() { w.cutOff = false }) }
}

// serveRelay passes the archiver's requests on. All nodes share the test's clock, so the relay gives their answers the skew.
func (w *world) serveRelay() {
	transport := &http.Transport{DialContext: w.net.DialFrom(relayHost), DisableCompression: true}
	times := regexp.MustCompile(`"time":"[^"]+"`)
	relay := &httputil.ReverseProxy{
		Transport: transport, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelError),
		Rewrite:      func(r *httputil.ProxyRequest) { r.SetURL(&url.URL{Scheme: "http", Host: r.In.Host}) },
		ErrorHandler: func(http.ResponseWriter, *http.Request, error) { panic(http.ErrAbortHandler) },
		ModifyResponse: func(r *http.Response) (err error) {
			route := path.Base(r.Request.URL.Path)
			var delay time.Duration
			w.locked(func() {
				if route == "log" && !strings.Contains(r.Request.URL.RawQuery, "key") {
					delay = w.pageTime
				}
				if w.cutOff {
					err = net.ErrClosed
				}
				if route == "export" || route == "log" {
					w.reads++
				}
			})
			sleep.For(r.Request.Context(), delay)
			if err != nil || (route != "status" && route != "log") {
				return err
			}
			body, err := io.ReadAll(r.Body)
			err = errors.Join(err, r.Body.Close())
			r.Header.Del("Content-Length")
			r.Body = io.NopCloser(bytes.NewReader(times.ReplaceAllFunc(body, func(field []byte) []byte {
				t, _ := time.Parse(`"time":"`+time.RFC3339Nano+`"`, string(field))
				return fmt.Appendf(nil, `"time":%q`, t.Add(w.skewAt(t).nodes).Format(time.RFC3339Nano))
			})))
			return err
		},
	}
	server := &http.Server{Handler: relay, ReadHeaderTimeout: time.Minute}
	l := w.net.Listen(relayHost + ":1")
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) })
	w.Cleanup(func() {
		_ = server.Close()
		serving.Wait()
		transport.CloseIdleConnections()
	})
}

// startArchiver runs an archiver as its unit does: again after a failure, except at another cluster.
func (w *world) startArchiver() {
	ctx, cancel := context.WithCancel(w.Context())
	p := &process{store: &processStore{faultyStore: w.store}, cancel: cancel, ended: make(chan error, 1)}
	o := w.options
	o.Store = p.store
	o.Now = func() time.Time { return time.Now().Add(w.skewAt(time.Now()).archiver) }
	o.Client = w.connect(func(ctx context.Context, network, _ string) (net.Conn, error) {
		dial := w.net.DialFrom(relayHost)
		if w.link != nil {
			dial = w.link.Over(w.T, dial)
		}
		return dial(ctx, network, relayHost+":1")
	})
	p.Archiver = archive.New(o)
	w.archiver = p
	go func() {
		for {
			err := p.Run(ctx)
			w.notef("the archiver ends: %v", err)
			if errors.Is(err, archive.ErrOtherCluster) || !sleep.For(ctx, 10*time.Second) {
				p.ended <- err
				return
			}
		}
	}()
}

// archive starts an archiver, and waits for its base.
func (w *world) archive() {
	w.Helper()
	w.startArchiver()
	w.await("a base", 2*time.Minute, func() bool { return !w.archiver.Health().Base.IsZero() })
}

// stopArchiver returns the result of its Run.
func (w *world) stopArchiver(kill bool) error {
	if w.archiver == nil {
		return nil
	}
	w.notef("the archiver is stopped; killed: %t", kill)
	w.archiver.store.killed.Store(kill)
	w.archiver.cancel()
	err := <-w.archiver.ended
	w.archiver = nil
	return err
}
