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
	"tidal/node/kit/progress"
)

const (
	// positionLife is the time for which the client uses a cached position. It is well below the 15
	// minutes after which a table may refuse a position.
	positionLife = 5 * time.Minute
	// positionKey is the key of the row that the client reads to learn a table's position. The row
	// need not exist.
	positionKey = "tidal-position"
)

// positions caches a recent log position of each table that the client writes to. A table remembers
// idempotency keys only for a limited time. So each write carries a position, which tells the table
// how old the write is. The table refuses a duplicate that arrives too late to be recognised, and
// no write is applied twice.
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

// isRecent reports whether the position is younger than positionLife. It checks the wall clock too,
// because the monotonic clock stands still while a machine is suspended.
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

// beginFetch returns nil if the caller is to fetch the table's position, and the caller must then
// call endFetch. If another call is already fetching it, beginFetch returns a channel that is
// closed when that fetch ends.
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

// awaitFetch waits while another call fetches a position, for at most half of this call's remaining
// time. In the other half, this call can fetch the position itself or learn why that fails.
func awaitFetch(ctx context.Context, ended <-chan struct{}) {
	deadline, _ := progress.Deadline(ctx) // every call has one
	select {
	case <-ended:
	case <-time.After(time.Until(deadline) / 2):
	case <-ctx.Done():
	}
}

// fetchPosition gets a table's current position by reading a row, and caches it. If the node
// refuses the read or answers without a position, the result is the zero position and no error. The
// write is then sent anyway, and its own answer reports any problem.
func (c *Client) fetchPosition(ctx context.Context, table string) (knownPosition, error) {
	k := knownPosition{asked: time.Now()}
	t := &attempts{}
	a, err := c.doAfter(ctx, call{
		method:      http.MethodGet,
		path:        rowPath(table, positionKey),
		table:       table,
		idempotent:  true,
		forPosition: true,
	}, t)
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
	sameTable := id == 0 || id == k.Table
	return k, sameTable && k.isRecent() && k.cluster == c.nodes.Cluster()
}

// positionFor returns the position for a write to a table, from the cache if possible. If id is not
// 0, the position must belong to the table with that id. Concurrent writes share one fetch, because
// otherwise each would open a connection for it.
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
		k.Position = api.Position{Table: id} // the name now belongs to another table, so the node will refuse the write
	}
	return k, !usable, err
}

// withPosition calls write with a position of the table. It passes the parameter given if
// given.Index is set or the client has Options.Once. Otherwise it passes a recent position, and
// given.Table may name the id that the table must have. write must return the position from the
// node's response, which refreshes the cache.
func (c *Client) withPosition(ctx context.Context, table string, given api.Position, write func(api.Position, *attempts) (api.Position, error)) error {
	if given.Index != 0 || c.o.Once {
		_, err := write(given, &attempts{hasPosition: true})
		return err
	}
	for {
		k, fetched, err := c.positionFor(ctx, table, given.Table)
		if err != nil {
			return err
		}
		t := &attempts{hasPosition: true, cluster: k.cluster}
		asked := time.Now()
		reached, err := write(k.Position, t)
		if err == nil && reached.Table == k.Table && reached.Index > k.Index {
			c.positions.set(table, knownPosition{reached, k.cluster, asked})
		}
		tableMayBeRecreated := api.CodeOf(err) == api.CodeTableNotFound && !fetched
		outdated := errors.Is(err, errClusterReplaced) || tableMayBeRecreated
		if err != nil && (outdated || t.unknownOutcome != nil) {
			c.positions.set(table, knownPosition{})
		}
		if !outdated || t.unknownOutcome != nil {
			return err
		}
	}
}

// doKeyed sends a write that has an Idempotency-Key.
func (c *Client) doKeyed(ctx context.Context, q call) (a *answer, _ error) {
	err := c.withPosition(ctx, q.table, q.position, func(at api.Position, t *attempts) (_ api.Position, err error) {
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
