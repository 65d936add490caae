package client

import (
	"context"
	"errors"
	"maps"
	"net/http"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
	"tidal/node/unstable/progress"
)

const (
	// positionLife is well below the 15 minutes after which a table may refuse a position.
	positionLife = 5 * time.Minute
	// positionKey names the row whose read fetches a position. It need not exist.
	positionKey = "tidal-position"
)

// positions has a recent position of each table that the client writes to. A write that carries one is applied once, however
// late a copy of it arrives.
type positions struct {
	mu      sync.Mutex
	tables  map[string]knownPosition
	fetches map[string]chan struct{} // by table; closed when the fetch has ended
	swept   time.Time
}

type knownPosition struct {
	api.Position

	cluster *chooser.Identity
	asked   time.Time
}

// isRecent asks the wall clock too, because the monotonic one stands still while a machine sleeps.
func (k knownPosition) isRecent() bool {
	return time.Since(k.asked) < positionLife && time.Since(k.asked.Round(0)) < positionLife
}

func (ps *positions) get(table string) knownPosition {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	return ps.tables[table]
}

func (ps *positions) set(table string, k knownPosition) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if time.Since(ps.swept) > positionLife {
		ps.swept = time.Now()
		maps.DeleteFunc(ps.tables, func(_ string, old knownPosition) bool { return !old.isRecent() })
	}
	ps.tables[table] = k
}

// beginFetch announces a fetch, which endFetch must end. If another is under way, it returns that fetch's channel instead.
func (ps *positions) beginFetch(table string) (other <-chan struct{}) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	other = ps.fetches[table]
	if other == nil {
		ps.fetches[table] = make(chan struct{})
	}
	return other
}

func (ps *positions) endFetch(table string) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	close(ps.fetches[table])
	delete(ps.fetches, table)
}

// awaitFetch waits for the fetch of another call. It leaves half of the time, in which this call can fetch a position
// itself, or learn why there is none.
func awaitFetch(ctx context.Context, ended <-chan struct{}) {
	deadline, _ := progress.Deadline(ctx) // every call has one
	select {
	case <-ended:
	case <-time.After(time.Until(deadline) / 2):
	case <-ctx.Done():
	}
}

// fetchPosition returns the zero position if the node has none to give, and the write is to tell why.
func (c *Client) fetchPosition(ctx context.Context, table string) (knownPosition, error) {
	k, t := knownPosition{asked: time.Now()}, &attempts{}
	a, err := c.doAfter(ctx, call{method: http.MethodGet, path: rowPath(table, positionKey), table: table, idempotent: true, forPosition: true}, t)
	k.cluster = c.nodes.Cluster()
	if err == nil {
		k.Position = a.position()
		c.positions.set(table, k)
	}
	if code := api.CodeOf(err); code == api.CodeForbidden || code == api.CodeRowNotFound || code == api.CodeBadRequest {
		return k, nil
	}
	return k, err
}

// storedPosition returns the stored position of a table, and whether a write can use it.
func (c *Client) storedPosition(table string, id api.TableID) (k knownPosition, usable bool) {
	k = c.positions.get(table)
	return k, k.isRecent() && k.cluster == c.nodes.Cluster() && (id == 0 || id == k.Table)
}

// positionFor returns the position for a write to a table, whose id may be 0 for any. Concurrent writes share one fetch,
// or each would open a connection for it.
func (c *Client) positionFor(ctx context.Context, table string, id api.TableID) (k knownPosition, fetched bool, err error) {
	k, usable := c.storedPosition(table, id)
	if usable {
		return k, false, nil
	}
	if other := c.positions.beginFetch(table); other != nil {
		awaitFetch(ctx, other)
	} else {
		defer c.positions.endFetch(table)
	}
	k, usable = c.storedPosition(table, id)
	if !usable {
		k, err = c.fetchPosition(ctx, table)
	}
	if id != 0 && id != k.Table {
		k.Position = api.Position{Table: id} // the node refuses it
	}
	return k, !usable, err
}

// positioned runs a write with a position, unless its caller has given one. given may name only the table's id. write returns
// the position of its answer.
func (c *Client) positioned(ctx context.Context, table string, given api.Position, write func(api.Position, *attempts) (api.Position, error)) error {
	if given.Index != 0 || c.o.Once {
		_, err := write(given, &attempts{positioned: true})
		return err
	}
	for {
		k, fetched, err := c.positionFor(ctx, table, given.Table)
		if err != nil {
			return err
		}
		t, asked := &attempts{positioned: true, cluster: k.cluster}, time.Now()
		reached, err := write(k.Position, t)
		if err == nil && reached.Table == k.Table && reached.Index > k.Index {
			c.positions.set(table, knownPosition{reached, k.cluster, asked})
		}
		outdated := errors.Is(err, errFollowed) || (api.CodeOf(err) == api.CodeTableNotFound && !fetched)
		if err != nil && (outdated || t.unknown != nil) {
			c.positions.set(table, knownPosition{})
		}
		if !outdated || t.unknown != nil {
			return err
		}
	}
}

// doKeyed sends a write that has an Idempotency-Key.
func (c *Client) doKeyed(ctx context.Context, q call) (a *answer, _ error) {
	err := c.positioned(ctx, q.table, q.position, func(at api.Position, t *attempts) (_ api.Position, err error) {
		q.header.Del(api.HeaderPosition)
		if at.Index != 0 {
			q.header.Set(api.HeaderPosition, at.String())
		}
		if a, err = c.doAfter(ctx, q, t); err != nil {
			return at, err
		}
		return a.position(), nil
	})
	return a, err
}
