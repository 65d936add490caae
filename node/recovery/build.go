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
