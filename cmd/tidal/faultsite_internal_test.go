//go:build unix

package main

import (
	"context"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/sleep"
	"tidal/roll/contexts"
)

// faultSite is a site of any size, whose links and disks can fail. Besides the context x with all
// endpoints, it has a context for each node, which is named after that node.
type faultSite struct {
	*site

	ids       []string
	admin     *client.Client
	disks     map[string]*faultyDisk
	broken    map[string]*atomic.Bool // by the dialling node and the dialled address
	terminate map[string]func()       // sends a node SIGTERM, and waits for its end
}

// newFaultSite returns a site in virtual time, without tables. zones has one letter for each node,
// so "xxy" puts the nodes a and b into zone x, and c into zone y. configure may be nil.
func newFaultSite(t *testing.T, zones string, configure func(*node.Options)) *faultSite {
	t.Helper()
	s := &faultSite{
		site: &site{T: t, dir: t.TempDir(), members: map[string]string{}, net: inmemory.NewNetwork(), machines: map[string]*siteMachine{}},
		ids:  strings.Split("abcdefg"[:len(zones)], ""), disks: map[string]*faultyDisk{}, broken: map[string]*atomic.Bool{}, terminate: map[string]func(){},
	}
	s.run = s.runInMemory
	var nodeFlags []string
	for i, id := range s.ids {
		s.members[id] = fmt.Sprintf("https://192.0.2.%d:8433", i+1)
		nodeFlags = append(nodeFlags, fmt.Sprintf("--node %s=192.0.2.%d", id, i+1))
	}
	s.do("certs gen --dir DIR/certs --cluster x --client shop=writer " + strings.Join(nodeFlags, " "))
	s.addContext("x", slices.Sorted(maps.Values(s.members))...)
	for i, id := range s.ids {
		s.addMachine(id, zones[i:i+1])
		s.addContext(id, s.members[id])
	}
	s.do("context use x")
	for _, id := range s.ids {
		if configure != nil {
			configure(&s.machines[id].options)
		}
		s.start(id)
		t.Cleanup(func() { s.crash(id) })
	}
	s.do("wait ready")
	s.admin = s.connect("admin")

	// A cluster below feature level 4 has no grants, and is open.
	defaults, err := s.admin.Defaults(s.Context())
	s.check(err)
	if defaults.NoAccess {
		s.do("access grant shop=writer --table *")
	}
	return s
}

func (s *faultSite) addContext(name string, endpoints ...string) {
	c := s.contextOf("admin")
	c.Endpoints = endpoints
	_, err := contexts.WriteContext(filepath.Join(s.dir, "config.toml"), name, c)
	s.check(err)
}

func (s *faultSite) addMachine(id, zone string) {
	for _, url := range s.members {
		s.broken[id+config.HostPort(url)] = &atomic.Bool{}
	}
	s.disks[id] = newFaultyDisk()
	o := s.nodeOptions(id)
	o.Config.Node.Zone = zone
	o.Config.Node.DrainDelay = "0s"
	o.Config.Node.Advertise = s.members[id]
	o.Config.Node.Listen = config.HostPort(s.members[id])
	o.Config.Cluster.Members = s.members
	o.Disk = s.disks[id]
	o.Limits.StallEnd = time.Hour // a node that exits for a stall leaves its goroutines behind
	dial := s.net.DialFrom(strings.TrimSuffix(o.Config.Node.Listen, ":8433"))
	o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		broken, isMember := s.broken[id+address]
		if !isMember || broken.Load() {
			sleep.For(ctx, time.Minute)
			return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ETIMEDOUT}
		}
		conn, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		return &breakableConn{Conn: conn, broken: broken}, nil
	}
	s.machines[id] = &siteMachine{options: o}
}

// start boots a node so that it can also be stopped gracefully.
func (s *faultSite) start(id string) {
	m := s.machines[id]
	ctx, sigterm := context.WithCancel(context.Background())
	off := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() { _ = node.Run(ctx, off, m.options) }) // the clients notice a node that fails
	s.terminate[id] = func() {
		sigterm()
		running.Wait()
	}
	m.powerOff = sync.OnceFunc(func() {
		close(off)
		running.Wait()
	})
}

func (s *faultSite) crash(id string) {
	s.disks[id].syncTime.Store(0) // the node cannot end in the middle of a sync
	s.machines[id].powerOff()
}

// breakLink silently drops the connections that one node dials to another, as a firewall does.
func (s *faultSite) breakLink(from, to string) {
	s.broken[from+config.HostPort(s.members[to])].Store(true)
}

// put writes a row through one node.
func (s *faultSite) put(through, table string, patience time.Duration) error {
	c := s.contextOf("shop")
	c.Endpoints = []string{s.members[through]}
	cl, err := s.app(&strings.Builder{}).Selector().TargetAt(c).Connect()
	s.check(err)
	defer cl.Close()
	ctx, cancel := context.WithTimeout(s.Context(), patience)
	defer cancel()
	_, err = cl.Put(ctx, table, "k", []byte("v"), client.WriteOptions{})
	return err
}

// changeRoll records a step of the roll that startRoll has begun.
func (s *faultSite) changeRoll(action api.RollAction, change api.RollChange) {
	change.Epoch = 1
	_, err := s.admin.ChangeRoll(s.Context(), action, 1, change)
	s.check(err)
}

type breakableConn struct {
	net.Conn

	broken *atomic.Bool
}

func (c *breakableConn) Write(p []byte) (int, error) {
	if c.broken.Load() {
		return len(p), nil
	}
	return c.Conn.Write(p)
}

func (c *breakableConn) Read(p []byte) (int, error) {
	for {
		if n, err := c.Conn.Read(p); err != nil || !c.broken.Load() {
			return n, err
		}
	}
}

const faultyDiskSize = 1 << 30

// faultyDisk is a disk in memory that can be slow or full.
type faultyDisk struct {
	vfs.FS

	syncTime atomic.Int64 // of the write-ahead log, as a time.Duration
	free     atomic.Uint64
}

func newFaultyDisk() *faultyDisk {
	d := &faultyDisk{}
	d.free.Store(faultyDiskSize)
	d.FS = errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
		if isSync && strings.HasSuffix(op.Path, ".log") {
			for begun := time.Now(); time.Since(begun) < time.Duration(d.syncTime.Load()); {
				<-time.After(100 * time.Millisecond)
			}
		}
		return nil
	}))
	return d
}

func (d *faultyDisk) GetDiskUsage(string) (vfs.DiskUsage, error) {
	free := d.free.Load()
	return vfs.DiskUsage{AvailBytes: free, TotalBytes: faultyDiskSize, UsedBytes: faultyDiskSize - free}, nil
}

func (d *faultyDisk) hang() { d.syncTime.Store(int64(time.Hour)) }

// fill leaves less space than the reserve of a node.
func (d *faultyDisk) fill() { d.free.Store(12 << 20) }
