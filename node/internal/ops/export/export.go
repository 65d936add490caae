package export

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/cluster"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/kit/looking"
	"tidal/node/kit/sleep"
)

// ownerPoll is the pause before an export asks the replicas again while their table changes its owner.
const ownerPoll = 50 * time.Millisecond

// Options configure an Exporter.
type Options struct {
	Node    string // this node's id
	Cluster *cluster.Cluster
	Tables  *owner.Tables
	Host    *rafthost.Host
	DB      *store.DB
	// Authorize checks the client of a peer's export again, with this node's grants.
	Authorize func(p api.Principal, table string) error
}

// Exporter opens snapshots of tables, for this node's clients and for peers. It is safe for concurrent use.
type Exporter struct {
	o       Options
	cursors cursors
	wakes   *wakeLimit
}

// New returns an Exporter. It needs Run.
func New(o Options) *Exporter {
	ex := &Exporter{o: o}
	ex.wakes = newWakeLimit(ex.linksCarryFullPackets)
	return ex
}

// Snapshot is a table's rows at one moment.
type Snapshot interface {
	// Rows returns the rows in key order, once. A value is valid until the next row.
	Rows(ctx context.Context) iter.Seq2[api.Change, error]
	// Terms returns the leases.
	Terms() []api.LeaseTerm
	// Close must be called before the database is closed.
	Close(ctx context.Context)
}

// moment is the state of the replica that a snapshot shows.
type moment struct {
	index    uint64 // applied
	revision int64  // 0 unless the rows have heads
	closed   bool
}

// Open returns a snapshot of a table, which outlives ctx. It has every write that was acknowledged before the call,
// unless the read is local: then it needs no quorum. With revisions, a history table has its heads and leases.
//
// Like a request for a row, it waits for a hand-over or an election until ctx ends. It does not wait if this node hears no
// majority of the replicas, so that a backup soon reports such a table and goes on to the next.
func (ex *Exporter) Open(ctx context.Context, read *api.Request, revisions bool) (api.Export, Snapshot, error) {
	// A local read asks no quorum, and so wakes no table.
	if looking.IsMarked(ctx) && !read.Local && !ex.wakes.wait(ctx) {
		return api.Export{}, nil, errWakeLimit()
	}

	var previous error
	for {
		head, snapshot, err := ex.openAtAny(ctx, read, revisions)
		if err != nil && previous != nil && ctx.Err() != nil { // an interrupted attempt would blame nodes that are well
			return api.Export{}, nil, previous
		}
		temporary, ok := errors.AsType[*temporaryError](err)
		if !ok {
			return head, snapshot, err
		}
		previous = temporary.refusal
		if !sleep.For(ctx, ownerPoll) {
			return api.Export{}, nil, previous
		}
	}
}

// temporaryError is a refusal that is likely to end once the table has an owner again.
type temporaryError struct{ refusal *api.Error }

func (e *temporaryError) Error() string { return e.refusal.Error() }

// openAtAny asks each replica once, and returns the first snapshot that it gets.
func (ex *Exporter) openAtAny(ctx context.Context, read *api.Request, revisions bool) (api.Export, Snapshot, error) {
	name := read.Table
	if err := ex.o.Cluster.Gate.Fence(); err != nil {
		return api.Export{}, nil, err
	}
	info, err := ex.o.Cluster.Metadata.Named(ctx, name)
	if err != nil {
		return api.Export{}, nil, err
	}
	refusal := &api.Error{Code: api.CodeNoOwner, RetryAfter: time.Second}
	var reasons []string
	call := wire.ExportCall{Table: info.ID, Local: read.Local, Extended: ex.o.Cluster.View().Level >= wire.Level3, Revisions: revisions, Principal: read.Principal}
	holders := ex.holders(info)
	awaitsOwner := false
	for _, node := range holders {
		snapshot, at, err := ex.openAt(ctx, node, call)
		if api.CodeOf(err) == api.CodeForbidden {
			return api.Export{}, nil, err
		}
		if err == nil {
			return api.Export{
				Table: name, ClusterID: ex.o.Cluster.ID(), Replicas: info.Wanted, Node: node, ReadOnly: info.ReadOnly,
				Position: api.Position{Table: info.ID, Index: at.index}, Time: time.Now().UTC(),
				History: info.History.Public(), Revision: at.revision, Closed: at.closed, Leases: len(snapshot.Terms()),
			}, snapshot, nil
		}
		awaitsOwner = awaitsOwner || api.CodeOf(err) == api.CodeNoOwner
		if reason := reasonOf(node, err); !slices.Contains(reasons, reason) {
			reasons = append(reasons, reason)
		}
	}
	if len(reasons) == 0 {
		reasons = []string{"node " + ex.o.Node + " hears no node that has a replica"}
	}
	refusal.Message = "table " + name + " cannot be exported: " + strings.Join(reasons, "; ")
	if awaitsOwner && len(holders) > len(info.Replicas)/2 {
		return api.Export{}, nil, &temporaryError{refusal}
	}
	return api.Export{}, nil, refusal
}

// holders returns the nodes that can be asked for a table, best first: this one, the followers, the owner.
func (ex *Exporter) holders(info *wire.Table) []string {
	route, _ := ex.o.Cluster.Peers.Find(info.Name)
	var self, followers, last []string
	for _, r := range info.Replicas {
		switch {
		case r.Node == ex.o.Node:
			self = []string{r.Node}
		case !ex.o.Cluster.Peers.Heard(r.Node):
		case r.Node == route.Owner:
			last = []string{r.Node}
		case !slices.Contains(followers, r.Node):
			followers = append(followers, r.Node)
		}
	}
	return slices.Concat(self, followers, last)
}

// openAt opens a snapshot of a node's replica.
func (ex *Exporter) openAt(ctx context.Context, node string, call wire.ExportCall) (Snapshot, moment, error) {
	if node == ex.o.Node {
		return ex.openLocal(ctx, call)
	}
	r := &relayed{node: node, ask: ex.o.Cluster.Peers.Ask, extended: call.Extended}
	err := r.open(ctx, call)
	return r, moment{r.part.Index, r.part.Revision, r.part.Closed}, err
}

// reasonOf describes a node's failure to a client.
func reasonOf(node string, err error) string {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e.Message
	}
	return "node " + node + " does not answer"
}

// closeTimeout bounds the call that releases a cursor. If it fails, the cursor expires.
const closeTimeout = time.Second

// relayed is a snapshot of another node's replica.
type relayed struct {
	node string
	ask  func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
	part wire.ExportPart // the last one received

	extended bool // of every call
	terms    []api.LeaseTerm
}

// open fetches the parts with leases, and the first with rows.
func (r *relayed) open(ctx context.Context, call wire.ExportCall) error {
	for {
		if err := r.fetch(ctx, call); err != nil || len(r.part.Terms) == 0 {
			return err
		}
		r.terms = append(r.terms, r.part.Terms...)
		call = wire.ExportCall{Cursor: r.part.Cursor}
	}
}

func (r *relayed) Terms() []api.LeaseTerm { return r.terms }

// fetch replaces the current part.
func (r *relayed) fetch(ctx context.Context, call wire.ExportCall) error {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	call.Extended = r.extended
	answer, err := r.ask(ctx, r.node, wire.MethodExport, wire.AppendExportCall(nil, call))
	if err != nil {
		return err
	}
	part, err := wire.DecodeExportPart(answer)
	if err == nil {
		r.part = part
	}
	return err
}

func (r *relayed) Rows(ctx context.Context) iter.Seq2[api.Change, error] {
	return func(yield func(api.Change, error) bool) {
		for {
			for _, row := range r.part.Rows {
				if !yield(row, nil) {
					return
				}
			}
			if r.part.Cursor == 0 {
				return
			}
			if err := r.fetch(ctx, wire.ExportCall{Cursor: r.part.Cursor}); err != nil {
				yield(api.Change{}, fmt.Errorf("read from node %s: %w", r.node, err))
				return
			}
		}
	}
}

func (r *relayed) Close(ctx context.Context) {
	if r.part.Cursor == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), closeTimeout) // the client may have left
	defer cancel()
	_, _ = r.ask(ctx, r.node, wire.MethodExport, wire.AppendExportCall(nil, wire.ExportCall{Cursor: r.part.Cursor, Close: true}))
}
