//go:build unix

package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/internal/format/wire"
)

// Options describe the release that builds the new cluster.
type Options struct {
	Version  string
	Levels   api.Levels
	Progress backup.Progress
}

// Result describes the new cluster.
type Result struct {
	Node      string        `json:"node"`
	ClusterID api.ClusterID `json:"cluster_id"`
	Kept      string        `json:"kept"` // data directory with the node's old database
	// Warning describes an error after the recovery was complete.
	Warning string `json:"warning,omitempty"`
}

// Execute makes the first survivor the only node of a new cluster. Tables get the default
// number of replicas, and clients keep their grants. Revoked certificates stay revoked, and enrolled keys enrolled.
func (p *Plan) Execute(ctx context.Context, o Options) (Result, error) {
	if err := p.CheckWritable(); err != nil {
		return Result{}, err
	}
	dir := p.Survivors[0].Data
	work := filepath.Join(dir, workFolder)
	if err := os.RemoveAll(work); err != nil { // left by an interrupted build
		return Result{}, changeError(err)
	}
	if err := p.build(ctx, work, o); err != nil {
		return Result{}, changeError(errors.Join(fmt.Errorf("%s is unchanged: build the new cluster: %w", dir, err), os.RemoveAll(work)))
	}
	result, err := identify(dir)
	if err == nil {
		err = retire(dir, result.Kept)
	}
	if err != nil {
		return Result{}, changeError(err)
	}
	return install(dir, result)
}

// build runs a node in work until it has all rows.
func (p *Plan) build(ctx context.Context, work string, o Options) error {
	socket := newPipeListener()
	defer func() { _ = socket.Close() }() // the node has closed it, unless it failed before
	conf := p.config(work)
	cl, err := client.New(client.Options{Endpoints: []string{conf.Node.Advertise}, Dial: socket.dial})
	if err != nil {
		return err
	}
	levels := cmp.Or(o.Levels, node.Levels())
	// The level rises no further than a restore needs, because the node's own binary may be older than this program.
	levels.Max = max(p.view.Level, p.rights.Level, levels.Min, backup.RestoreLevel)
	ready := make(chan struct{})
	markReady := sync.OnceFunc(func() { close(ready) })
	g, ctx := errgroup.WithContext(ctx)
	running, stop := context.WithCancel(ctx)
	g.Go(func() error {
		return node.Run(running, ctx.Done(), node.Options{
			Config: conf, Version: o.Version, Levels: levels, Predecessor: p.view.Formation.ClusterID, Log: slog.New(slog.DiscardHandler), Dial: socket.dial,
			Listen: func(context.Context, string, string) (net.Listener, error) { return socket, nil },
			Notice: func(n node.Notice) {
				if n == node.NoticeReady {
					markReady()
				}
			},
		})
	})
	g.Go(func() error {
		defer stop()
		defer cl.Close()
		select {
		case <-ready:
			return p.fill(ctx, cl, o.Progress)
		case <-ctx.Done():
			return ctx.Err()
		}
	})
	return g.Wait()
}

// config returns the configuration of the building node. Its address is never dialled, and
// is replaced by the configured one at the node's first real start.
func (p *Plan) config(work string) config.Config {
	c := config.Default()
	id := p.Survivors[0].Node
	member, _ := p.view.Member(id)
	address := "http://" + cmp.Or(config.HostPort(member.Address), c.Node.Listen)
	c.Node.ID = id
	c.Node.Data = work
	c.Node.Zone = member.Zone
	c.Node.Advertise = address
	c.Node.DrainDelay = "0s"
	c.Disk = config.Disk{Ballast: "16MiB", Reserve: "64MiB"} // the survivor's own ballast is still there
	c.Cluster = config.Cluster{Name: p.Cluster, Members: map[string]string{id: address}}
	return c
}

func (p *Plan) fill(ctx context.Context, cl *client.Client, progress backup.Progress) error {
	if err := p.certificates().Restore(ctx, cl); err != nil {
		return fmt.Errorf("copy the registry of certificates: %w", err)
	}
	access := make([]api.Access, len(p.rights.Access))
	for i, a := range p.rights.Access {
		access[i] = a.Access
	}
	all := backup.Restoration{Sources: p.sources, Access: access, Reached: p.reached(), Defaults: p.rights.Defaults}
	_, _, err := backup.Restore(ctx, cl, all, progress, func(context.Context) error { return nil })
	return err
}

// reached returns how far the names have come: those of dropped and lost tables, and those whose copies may be from
// before a jump of their revision.
func (p *Plan) reached() []api.Reached {
	all := slices.Clone(p.rights.Reached)
	copied := map[string]bool{}
	for _, s := range p.sources {
		copied[s.Name] = true
	}
	for _, t := range p.rights.Tables {
		if t.Ceiling() > wire.RevisionStep || (t.Ceiling() > 0 && !copied[t.Name]) {
			all = append(all, api.Reached{Table: t.Name, Revision: t.Ceiling()})
		}
	}
	return all
}

// latest returns a table as the newest metadata has it.
func (p *Plan) latest(t *wire.Table) *wire.Table {
	if newest, exists := p.rights.Table(t.ID); exists {
		return newest
	}
	return t
}

// RaisesLevel reports whether the new cluster gets a higher feature level than the old one, because a restore needs that.
func (p *Plan) RaisesLevel() bool { return max(p.view.Level, p.rights.Level) < backup.RestoreLevel }

// pipeListener stands in for every address, within the process. It needs neither a port nor a file.
type pipeListener struct {
	accepted chan net.Conn
	closed   chan struct{}
	closing  sync.Once
}

func newPipeListener() *pipeListener {
	return &pipeListener{accepted: make(chan net.Conn), closed: make(chan struct{})}
}

func (l *pipeListener) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	near, far := net.Pipe()
	select {
	case l.accepted <- far:
		return near, nil
	case <-l.closed:
		return nil, &net.OpError{Op: "dial", Net: "pipe", Err: net.ErrClosed}
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error {
	l.closing.Do(func() { close(l.closed) })
	return nil
}

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{Name: "recovery", Net: "pipe"} }

// certificates returns the revocations and the enrolled keys for the new cluster, without which every automatic
// certificate would expire. The survivor adds the trust record and the active issuers from its folder when it starts.
func (p *Plan) certificates() *backup.Certificates {
	v := p.rights
	survivor := p.Survivors[0].Node
	c := &backup.Certificates{Life: int64(v.Trust.Life), Time: time.Now(), PrunedUntil: time.Unix(int64(v.KeyHistory.PrunedUntil), 0)}
	for i := range v.Revoked {
		r := v.Revoked[i].Public()
		// No node could join a survivor whose key is refused, so it replaces that key first.
		r.Deferred = slices.Contains(v.Dependents(&v.Revoked[i]), survivor)
		c.Revoked = append(c.Revoked, r)
	}
	for _, i := range v.Trust.Issuers {
		if i.Retired {
			c.Issuers = append(c.Issuers, api.Issuer{Node: i.Node, Key: i.Key, State: api.IssuerRetired})
		}
	}
	for _, e := range v.Enrolled {
		if e.Key != "" {
			c.Enrolled = append(c.Enrolled, api.Enrolment{Identity: e.Identity, Names: e.Names, PublicKey: e.PublicKey, Life: int64(e.Life)})
		}
	}
	return c
}

// Automatic reports whether the cluster has automatic certificates.
func (p *Plan) Automatic() bool { return p.rights.Automatic() }

// Issues reports whether the first survivor signs automatic certificates.
func (p *Plan) Issues() bool {
	return slices.Contains(p.rights.ReachableSigners(), p.Survivors[0].Node)
}
