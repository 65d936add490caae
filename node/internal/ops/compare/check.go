package compare

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/raft/peer"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
)

const (
	// markAfter is the time that replicas get to start waiting for a mark. If a replica misses the mark,
	// the check is repeated.
	markAfter = 200 * time.Millisecond
	// remarkAfter is the time after another replica's answer from which a replica may have missed the mark.
	remarkAfter = 2 * time.Second
	// checkTries is the number of attempts to get all replicas' answers for the same mark.
	checkTries = 3
)

// Metadata finds tables.
type Metadata interface {
	Named(ctx context.Context, name string) (*wire.Table, error)
	View() *meta.View
}

// Replicas are this node's replicas of tables.
type Replicas interface {
	All() []owner.Local
	Mark(ctx context.Context, id api.TableID) error
	Digest(ctx context.Context, id api.TableID, rate int) (uint64, [32]byte, error)
	Quarantine(ctx context.Context, id api.TableID, replica uint64) error
}

// Options configure a Checker.
type Options struct {
	Node     string // this node's id
	Metadata Metadata
	Replicas Replicas
	Owner    func(table string) string // "" if the table has none
	Call     func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
	OnDiffer func(replicas int) // gets the number of replicas that a comparison found to differ
	Every    time.Duration      // between two comparisons of a table; 0 means an hour
	Log      *slog.Logger
}

// Checker compares the replicas of tables. It is safe for concurrent use.
type Checker struct{ o Options }

// New returns a Checker. Periodic comparisons need Run.
func New(o Options) *Checker { return &Checker{o} }

// CheckTable compares a table's replicas at one log index, and quarantines those that differ from the majority.
func (ck *Checker) CheckTable(ctx context.Context, name string) (api.TableCheck, error) {
	info, err := ck.o.Metadata.Named(ctx, name)
	if err != nil {
		return api.TableCheck{}, err
	}
	check, _, err := ck.checkTable(ctx, info, false)
	return check, err
}

// checkTable implements CheckTable and also returns the log index. idle selects the slower background rate.
func (ck *Checker) checkTable(ctx context.Context, info *wire.Table, idle bool) (api.TableCheck, uint64, error) {
	var found []digestResult
	for range checkTries {
		var err error
		if found, err = ck.markedDigests(ctx, info, idle); api.CodeOf(err) == api.CodeNoOwner {
			return api.TableCheck{}, 0, err
		}
		if err != nil || sameMark(found) || ctx.Err() != nil {
			break
		}
	}
	check, mark := compareDigests(info, found)
	if differ := check.Count(api.ReplicaDiffers); differ > 0 {
		ck.o.OnDiffer(differ)
		ck.o.Log.ErrorContext(ctx, "replicas of a table differ", "table", info.Name, "position", check.Position, "replicas", fmt.Sprint(check.Replicas))
		ck.quarantine(ctx, info, &check)
	}
	return check, mark, nil
}

// digestResult is the result of querying one replica.
type digestResult struct {
	digest wire.Digest
	err    error
}

// markedDigests repeats digests until an owner confirms the mark, so that a hand-over does not fail the check.
func (ck *Checker) markedDigests(ctx context.Context, info *wire.Table, idle bool) ([]digestResult, error) {
	for began := time.Now(); ; {
		found, err := ck.digests(ctx, info, idle)
		if err == nil || ctx.Err() != nil || time.Since(began) > api.Patience {
			return found, err
		}
	}
}

// digests requests a digest from all replicas, then has the owner append the mark at which they compute it.
// It also returns the error of the mark, after which some replicas may still have a digest.
func (ck *Checker) digests(ctx context.Context, info *wire.Table, idle bool) ([]digestResult, error) {
	out := make([]digestResult, len(info.Replicas))
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	answered := make(chan struct{}, len(out))
	var g errgroup.Group
	for i, r := range info.Replicas {
		g.Go(func() error {
			defer func() { answered <- struct{}{} }()
			out[i].digest, out[i].err = ck.askDigest(ctx, r.Node, wire.DigestCall{Kind: wire.DigestAsk, Table: info.ID, Idle: idle})
			return nil
		})
	}
	sleep.For(ctx, markAfter)
	err := ck.mark(ctx, info)
	if err != nil {
		// Release the waiting replicas. The cause does not wrap err, which would read as their own failure.
		cancel(&api.Error{Code: api.CodeNoOwner, Message: "the table's owner did not start the check: " + peer.FailureText(err)})
	} else {
		ck.awaitDigests(ctx, info, answered)
	}
	_ = g.Wait() // the functions return no errors
	return out, err
}

// awaitDigests waits for the answers of all replicas. One that began to wait after the mark would wait for ever, so
// further marks follow once another has answered. Its digest is then for another mark, which repeats the check.
func (ck *Checker) awaitDigests(ctx context.Context, info *wire.Table, answered <-chan struct{}) {
	var again <-chan time.Time
	for left, pause := len(info.Replicas), remarkAfter; left > 0; {
		select {
		case <-answered:
			left--
		case <-again:
			_ = ck.mark(ctx, info) // the next one may succeed
			pause *= 2
		}
		again = time.After(pause)
	}
}

// mark has a table's current owner append a mark.
func (ck *Checker) mark(ctx context.Context, info *wire.Table) error {
	to := ck.o.Owner(info.Name)
	if to == "" {
		return &api.Error{
			Code: api.CodeNoOwner, Message: "the table " + info.Name + " has no owner now: its replicas cannot be compared", RetryAfter: time.Second,
		}
	}
	ctx, cancel := context.WithTimeout(ctx, api.Patience) // the time of the whole check is for reading
	defer cancel()
	_, err := ck.askDigest(ctx, to, wire.DigestCall{Kind: wire.DigestMark, Table: info.ID})
	return err
}

// askDigest sends a digest call to a node, which may be this one.
func (ck *Checker) askDigest(ctx context.Context, to string, c wire.DigestCall) (wire.Digest, error) {
	if to == ck.o.Node {
		return ck.digest(ctx, c)
	}
	b, err := ck.o.Call(ctx, to, wire.MethodDigest, wire.AppendDigestCall(nil, c))
	if err != nil {
		return wire.Digest{}, err
	}
	return wire.DecodeDigest(b)
}

// digest executes a digest call on the local replica.
func (ck *Checker) digest(ctx context.Context, c wire.DigestCall) (wire.Digest, error) {
	var err error
	var d wire.Digest
	switch c.Kind {
	case wire.DigestMark:
		err = ck.o.Replicas.Mark(ctx, c.Table)
	case wire.DigestQuarantine:
		err = ck.o.Replicas.Quarantine(ctx, c.Table, c.Replica)
	case wire.DigestAsk:
		rate := owner.DigestRate
		if c.Idle {
			rate = owner.IdleRate
		}
		d.Index, d.Hash, err = ck.o.Replicas.Digest(ctx, c.Table, rate)
	}
	switch {
	case errors.Is(err, rafthost.ErrNoGroup):
		err = &api.Error{Code: api.CodeStaleOwner, Message: "node " + ck.o.Node + " holds no replica of the table"}
	case errors.Is(err, rafthost.ErrNotLeader), errors.Is(err, rafthost.ErrUnknown):
		err = &api.Error{Code: api.CodeStaleOwner, Message: "node " + ck.o.Node + " does not own the table"}
	}
	return d, err
}

// Answer handles a peer's digest call.
func (ck *Checker) Answer(ctx context.Context, payload []byte) ([]byte, error) {
	c, err := wire.DecodeDigestCall(payload)
	if err != nil {
		return nil, err
	}
	d, err := ck.digest(ctx, c)
	if err != nil {
		return nil, err
	}
	return wire.AppendDigest(nil, d), nil
}

// sameMark reports whether there is at least one digest, and all are for the same mark.
func sameMark(list []digestResult) bool {
	index := uint64(0)
	for _, f := range list {
		if f.err == nil && index != 0 && f.digest.Index != index {
			return false
		}
		if f.err == nil {
			index = f.digest.Index
		}
	}
	return index != 0
}

// compareDigests classifies each replica against the majority. If digests differ and none has a majority, all
// replicas count as differing.
func compareDigests(info *wire.Table, list []digestResult) (check api.TableCheck, mark uint64) {
	check = api.TableCheck{Table: info.Name, ID: info.ID, Replicas: make([]api.CheckedReplica, len(list))}
	count := map[wire.Digest]int{}
	marks := map[uint64]int{}
	for _, f := range list {
		if f.err != nil {
			continue
		}
		count[f.digest]++
		marks[f.digest.Index]++
		if marks[f.digest.Index] > marks[mark] {
			mark = f.digest.Index
		}
	}
	check.Position = api.Position{Table: info.ID, Index: mark}.String()
	states := 0
	for d := range count {
		if d.Index == mark {
			states++
		}
	}
	for i, f := range list {
		r := api.CheckedReplica{Node: info.Replicas[i].Node, ID: strconv.FormatUint(info.Replicas[i].ID, 16)}
		switch {
		case f.err != nil:
			r.State = api.ReplicaUnchecked
			r.Why = peer.FailureText(f.err)
		case f.digest.Index != mark:
			r.State = api.ReplicaUnchecked
			r.Why = "its digest is for another log position"
		default:
			r.State = api.ReplicaDiffers
			r.Hash = hex.EncodeToString(f.digest.Hash[:])
			if states == 1 || 2*count[f.digest] > len(list) {
				r.State = api.ReplicaSame
			}
		}
		check.Replicas[i] = r
	}
	slices.SortFunc(check.Replicas, func(a, b api.CheckedReplica) int {
		if a.Node < b.Node {
			return -1
		}
		return 1
	})
	return check, mark
}
