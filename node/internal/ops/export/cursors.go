package export

import (
	"bytes"
	"cmp"
	"context"
	"iter"
	"math/rand/v2"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
)

const (
	// partBytes is the size of keys and values at which a part ends.
	partBytes = 256 << 10
	// maxCursors bounds the exports that peers have open: each pins files and memtables of the database.
	maxCursors = 8
	// cursorLife is the idle time after which a cursor expires. At the lowest rate, the largest part takes two minutes.
	cursorLife = 3 * time.Minute
)

// cursor is the position of a peer in a snapshot.
type cursor struct {
	snapshot Snapshot
	at       moment
	terms    []api.LeaseTerm // not sent yet
	extended bool
	client   string
	next     func() (api.Change, error, bool)
	stop     func()
	used     time.Time
}

func newCursor(ctx context.Context, snapshot Snapshot, at moment) *cursor {
	c := &cursor{snapshot: snapshot, at: at, terms: snapshot.Terms()}
	c.next, c.stop = iter.Pull2(snapshot.Rows(ctx))
	return c
}

// read returns the next part, without its cursor. more is false if it is the last.
func (c *cursor) read() (part wire.ExportPart, more bool, _ error) {
	part = wire.ExportPart{Index: c.at.index, Extended: c.extended, Revision: c.at.revision, Closed: c.at.closed}
	if n := min(len(c.terms), api.MaxChanges); n > 0 {
		part.Terms = c.terms[:n]
		c.terms = c.terms[n:]
		return part, true, nil
	}
	for size := 0; size < partBytes && len(part.Rows) < api.MaxChanges; {
		row, err, valid := c.next()
		if err != nil || !valid {
			return part, false, err
		}
		size += len(row.Key) + len(row.Value)
		row.Value = bytes.Clone(row.Value)
		part.Rows = append(part.Rows, row)
	}
	return part, true, nil
}

func (c *cursor) close(ctx context.Context) {
	c.stop()
	c.snapshot.Close(ctx)
}

// cursors holds the cursors between calls. A call takes its cursor out, so nothing else closes it meanwhile.
type cursors struct {
	mu      sync.Mutex
	idle    map[uint64]*cursor
	stopped bool
}

// take removes a cursor and returns it, or nil.
func (cs *cursors) take(id uint64) *cursor {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	c := cs.idle[id]
	delete(cs.idle, id)
	return c
}

// keep stores a cursor under a new id, and returns that; 0 if the node has stopped. The ids are random so that those
// of an earlier start do not match. Beyond maxCursors it evicts the longest idle cursor of the client that has the most.
func (cs *cursors) keep(c *cursor) (id uint64, evicted *cursor) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if cs.stopped {
		return 0, c
	}
	if cs.idle == nil {
		cs.idle = map[uint64]*cursor{}
	}
	if len(cs.idle) >= maxCursors {
		held := map[string]int{c.client: 1}
		for _, o := range cs.idle {
			held[o.client]++
		}
		for other, o := range cs.idle {
			if evicted == nil || cmp.Or(held[evicted.client]-held[o.client], o.used.Compare(evicted.used)) < 0 {
				id = other
				evicted = o
			}
		}
		delete(cs.idle, id)
	}
	id, c.used = rand.Uint64()|1, time.Now() //nolint:gosec // only members can call
	cs.idle[id] = c
	return id, evicted
}

// expire closes the cursors that have been idle for a time. Once ctx has ended, no more are kept.
func (cs *cursors) expire(ctx context.Context, idle time.Duration) {
	var expired []*cursor
	cs.mu.Lock()
	cs.stopped = ctx.Err() != nil
	for id, c := range cs.idle {
		if time.Since(c.used) >= idle {
			expired = append(expired, c)
			delete(cs.idle, id)
		}
	}
	cs.mu.Unlock()
	for _, c := range expired {
		c.close(ctx)
	}
}

// Run expires cursors until ctx ends, and then closes all.
func (ex *Exporter) Run(ctx context.Context) error {
	for {
		select {
		case <-time.After(cursorLife / 3):
			ex.cursors.expire(ctx, cursorLife)
		case <-ctx.Done():
			ex.cursors.expire(ctx, 0)
			return nil
		}
	}
}

// Answer serves wire.MethodExport.
func (ex *Exporter) Answer(ctx context.Context, payload []byte) ([]byte, error) {
	call, err := wire.DecodeExportCall(payload)
	if err != nil {
		return nil, err
	}
	c := ex.cursors.take(call.Cursor)
	switch {
	case call.Cursor == 0:
		if c, err = ex.openCursor(ctx, call); err != nil {
			return nil, err
		}
	case c == nil:
		return nil, apierr.NotReady("node %s has ended the export", ex.o.Node)
	case call.Close:
		c.close(ctx)
		return nil, nil
	}
	return ex.nextPart(ctx, c)
}

// openCursor opens a snapshot for a peer.
func (ex *Exporter) openCursor(ctx context.Context, call wire.ExportCall) (*cursor, error) {
	if local, open := ex.o.Tables.Local(call.Table); open && call.Extended {
		if err := ex.o.Authorize(call.Principal, local.Name); err != nil {
			return nil, err
		}
	}
	snapshot, at, err := ex.openLocal(ctx, call)
	if err != nil {
		return nil, err
	}
	c := newCursor(ctx, snapshot, at)
	c.extended = call.Extended
	c.client = call.Principal.Name
	return c, nil
}

// nextPart returns a cursor's next part, and keeps or closes the cursor.
func (ex *Exporter) nextPart(ctx context.Context, c *cursor) ([]byte, error) {
	part, more, err := c.read()
	unused := c
	if more {
		part.Cursor, unused = ex.cursors.keep(c)
	}
	if unused != nil {
		unused.close(ctx)
	}
	switch {
	case err != nil:
		return nil, ex.unreadable(err)
	case more && part.Cursor == 0:
		return nil, apierr.NotReady("node %s is stopping", ex.o.Node)
	}
	return wire.AppendExportPart(nil, part), nil
}
