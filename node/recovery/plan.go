//go:build unix

package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/raftlog"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/fault"
)

// Survivor is a surviving data directory.
type Survivor struct {
	Node        string    `json:"node"`
	Data        string    `json:"data"`
	LastContact time.Time `json:"last_contact,omitzero"` // with another node, as far as the disk recorded it
}

// Table is a table of the old cluster.
type Table struct {
	Name     string   `json:"table"`
	Replicas int      `json:"replicas"`       // the old setting; 0: the default
	Holders  []string `json:"holders"`        // nodes that had a replica
	Copy     *Copy    `json:"copy,omitempty"` // the newest copy; nil if no survivor has one
	// Unreadable has the errors of damaged copies that may be newer than Copy.
	Unreadable []string `json:"unreadable,omitempty"`
}

// Copy is a survivor's replica of a table.
type Copy struct {
	Node string `json:"node"`
	Data string `json:"data"`
	Rows int64  `json:"rows"`
	// CompleteTo is the version up to which the copy has every write. Later writes may be missing.
	CompleteTo api.Version `json:"complete_to"`
	// Unconfirmed counts the log entries after CompleteTo. They are recovered too, though
	// their clients may have received an error.
	Unconfirmed uint64 `json:"unconfirmed"`
	Filling     bool   `json:"filling"` // a new replica that had not caught up
	Fenced      bool   `json:"fenced"`  // quarantined because it differed from the other replicas
}

// Plan describes what a recovery would keep. It locks the data directories until Close.
type Plan struct {
	Cluster   string        `json:"cluster"`
	ClusterID api.ClusterID `json:"cluster_id"` // the old one
	Survivors []Survivor    `json:"survivors"`  // the first becomes the new cluster
	Absent    []string      `json:"absent"`     // members without a disk among the survivors
	Tables    []Table       `json:"tables"`     // sorted by name

	disks   []*disk
	view    *meta.View // the newest metadata that is known to be committed
	rights  *meta.View // the newest of all: a revocation may be confirmed before this disk has heard of its commit
	sources []backup.Source
}

// NewPlan reads the data directories of stopped nodes, and changes nothing. levels are the
// feature levels of this release. The error wraps node.ErrLocked if a node runs.
func NewPlan(ctx context.Context, dirs []string, levels api.Levels) (*Plan, error) {
	p := &Plan{Absent: []string{}, Tables: []Table{}}
	err := p.open(dirs, levels)
	if err == nil {
		err = p.survey(ctx)
	}
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Close unlocks the data directories.
func (p *Plan) Close() {
	for _, d := range p.disks {
		_ = d.stopped.Close() // it was only read
	}
}

// CheckWritable returns an error unless the first survivor's directory can be changed.
func (p *Plan) CheckWritable() error {
	if err := p.disks[0].stopped.CheckWritable(); err != nil {
		return &fault.Error{
			Code: fault.Config,
			Err:  fmt.Errorf("the new cluster cannot be built in %s: %w", p.Survivors[0].Data, err),
			Hint: "the first --data must be writable for this user: name such a directory first, " +
				"or copy this one to a local disk; the others may be read-only",
		}
	}
	return nil
}

// OldNodes returns the sorted members of the old cluster, except for the first survivor.
func (p *Plan) OldNodes() (nodes []string) {
	for _, m := range p.view.Members {
		if m.Node != p.Survivors[0].Node {
			nodes = append(nodes, m.Node)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

func (p *Plan) open(dirs []string, levels api.Levels) error {
	if len(dirs) == 0 {
		return errors.New("no data directory to recover")
	}
	for _, dir := range dirs {
		d, err := openDisk(dir)
		if err != nil {
			return err
		}
		p.disks = append(p.disks, d)
		p.Survivors = append(p.Survivors, d.Survivor)
		if first, id := p.disks[0].view.Formation.ClusterID, d.view.Formation.ClusterID; id != first {
			return &fault.Error{
				Code: fault.Config,
				Err:  fmt.Errorf("%s belongs to cluster id %s, and %s to %s", dirs[0], first, dir, id),
				Hint: "name the directories of one cluster; `tidal debug identity --data DIR` shows a directory's cluster",
			}
		}
		if !levels.Speaks(d.view.Level) {
			return &fault.Error{Code: fault.Config, Err: fmt.Errorf("%s is at feature level %d, which this release does not support", dir, d.view.Level), Hint: hintNewer}
		}
	}
	return nil
}

func (p *Plan) survey(ctx context.Context) error {
	p.view = slices.MaxFunc(p.disks, func(a, b *disk) int { return cmp.Compare(a.metaCommit, b.metaCommit) }).view
	p.rights = slices.MaxFunc(p.disks, func(a, b *disk) int {
		return cmp.Or(cmp.Compare(a.metaTerm, b.metaTerm), cmp.Compare(a.metaLast, b.metaLast))
	}).latest
	p.Cluster = p.view.Formation.Cluster
	p.ClusterID = p.view.Formation.ClusterID
	for _, m := range p.view.Members {
		if !slices.ContainsFunc(p.Survivors, func(s Survivor) bool { return s.Node == m.Node }) {
			p.Absent = append(p.Absent, m.Node)
		}
	}
	for _, info := range p.view.Tables {
		if err := p.addTable(ctx, info); err != nil {
			return fmt.Errorf("table %s: %w", info.Name, err)
		}
	}
	slices.SortFunc(p.Tables, func(a, b Table) int { return cmp.Compare(a.Name, b.Name) })
	return nil
}

// addTable reads all of a table's newest copy, so that damage shows before the confirmation. A damaged copy gives way to
// the next.
func (p *Plan) addTable(ctx context.Context, info *wire.Table) error {
	t := Table{Name: info.Name, Replicas: info.Wanted}
	for _, r := range info.Replicas {
		t.Holders = append(t.Holders, r.Node)
	}
	slices.Sort(t.Holders)
	t.Holders = slices.Compact(t.Holders)
	for _, r := range p.copies(&t, info.ID) {
		rows, err := r.count(ctx)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		source, noSource := r.source(t.Name, info.History.Public())
		complete, noVersion := r.completeTo()
		if err = cmp.Or(err, noSource, noVersion); err != nil {
			t.Unreadable = append(t.Unreadable, fmt.Sprintf("%s: %v", r.disk.Data, err))
			continue
		}
		t.Copy = &Copy{
			Node: r.disk.Node, Data: r.disk.Data, Rows: rows, Fenced: r.quarantined,
			// A table's first replicas start from the empty table, so they can only be behind.
			Filling:    !r.log.Whole() && !slices.Contains(info.First, r.log.Replica()),
			CompleteTo: complete, Unconfirmed: r.log.Last() - committed(r.log),
		}
		latest := p.latest(info)
		source.Time = r.disk.LastContact
		source.ReadOnly = latest.ReadOnly
		source.Limits = latest.Limits
		source.PreferredZones = latest.Zones
		source.Closed = source.Closed || latest.Restore.Closed
		p.sources = append(p.sources, source)
		break
	}
	p.Tables = append(p.Tables, t)
	return nil
}

// diskReplica is a copy of a table with its disk.
type diskReplica struct {
	*replica

	disk *disk
}

// copies returns the copies of a table, the best first. It records those that do not open in t.
func (p *Plan) copies(t *Table, id api.TableID) (all []diskReplica) {
	for _, d := range p.disks {
		switch r, err := openReplica(d.db, id); {
		case errors.Is(err, raftlog.ErrNoReplica):
		case err != nil:
			t.Unreadable = append(t.Unreadable, fmt.Sprintf("%s: %v", d.Data, err))
		default:
			at := 0
			for at < len(all) && !r.betterThan(all[at].replica) {
				at++
			}
			all = slices.Insert(all, at, diskReplica{r, d})
		}
	}
	return all
}
