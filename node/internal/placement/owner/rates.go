package owner

import (
	"context"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

// A request costs one unit of its table's rate, and one more for so many bytes and visited rows.
const (
	unitBytes = 4 << 10
	unitRows  = 100
)

// longestDebt bounds the time for which one huge request can shut its table's other requests out.
const longestDebt = 30 * time.Second

// byRole has one T for admins and one for all other clients, so that an admin does not compete with a flood.
type byRole[T bucket | chan struct{}] struct{ admins, others T }

func (b *byRole[T]) of(client api.Principal) *T {
	if client.Role == api.RoleAdmin {
		return &b.admins
	}
	return &b.others
}

// bucket holds the units that a table may spend, up to those of one second. A request's cost is known only after it has
// run, so the bucket can go into debt.
type bucket struct {
	mu    sync.Mutex
	units float64
	at    time.Time
}

// take spends units unless the bucket is empty. In that case it returns the time until it is not.
func (b *bucket) take(rate, units int) (wait time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.refillLocked(rate)
	if b.units < 1 {
		return max(time.Duration((1-b.units)/float64(rate)*float64(time.Second)), time.Millisecond)
	}
	b.units -= float64(units)
	return 0
}

// charge spends units in any case.
func (b *bucket) charge(units int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.units -= float64(units)
}

func (b *bucket) refillLocked(rate int) {
	now := time.Now()
	perSecond := float64(rate)
	b.units = max(b.units, -perSecond*longestDebt.Seconds())
	b.units = min(b.units+perSecond*now.Sub(b.at).Seconds(), perSecond)
	b.at = now
}

// limitsOf returns the limits that are set for a replica's table, or for its cluster.
func (t *Tables) limitsOf(r *replica) api.TableLimits {
	return r.placement.Load().source.Limits.Under(t.defaultLimits())
}

func (t *Tables) defaultLimits() api.TableLimits {
	if t.o.DefaultLimits == nil {
		return api.TableLimits{}
	}
	return t.o.DefaultLimits()
}

// isUnlimited reports whether no rate applies to a request. A throttled renewal would lose a lock, polls serve the watches
// of all clients, a load is an operator's restore, and an admin's compaction frees the table.
func isUnlimited(req *api.Request) bool {
	return req.Op == api.OpRenew || req.Op == api.OpPoll || req.Op == api.OpLoad || (req.Op == api.OpCompact && req.Principal.Role == api.RoleAdmin)
}

// atRate serves a request unless its table has used up its rate. The admins together have that rate for themselves.
func (t *Tables) atRate(ctx context.Context, r *replica, req *api.Request, serve serveFunc) (*api.Response, error) {
	limits := t.limitsOf(r)
	buckets := &r.reads
	rate := limits.Reads
	kind := "reads"
	if req.Op.Writes() {
		buckets = &r.writes
		rate = limits.Writes
		kind = "writes"
	}
	if rate == 0 || isUnlimited(req) || r.closedForRestore() {
		return serve(ctx, r, req)
	}
	b := buckets.of(req.Principal)
	wait := b.take(rate, 1+req.Size()/unitBytes)
	if repeated := req.Op.Writes() && r.table.Load().Knows(req.ID); wait > 0 && !repeated {
		t.o.Meter.Refused(quota.Rate)
		return nil, &api.Error{
			Code: api.CodeTooMany, Limited: true, RetryAfter: wait,
			Message: fmt.Sprintf("table %s is at its limit of %d %s a second", r.info.Name, rate, kind),
			Hint:    fmt.Sprintf("the request had no effect: retry it later; `tidal tables limit %s --%s N` changes the limit", r.info.Name, kind),
		}
	}
	tr := trace.From(ctx)
	before := tr.Facts().Rows
	resp, err := serve(ctx, r, req)
	units := (tr.Facts().Rows - before) / unitRows
	if err == nil {
		units += answerBytes(resp) / unitBytes
	}
	b.charge(units)
	return resp, err
}

// serveFunc executes a request on a replica.
type serveFunc func(context.Context, *replica, *api.Request) (*api.Response, error)

// runFunc decides whether a request is served: Tables.atRate, or atOnce.
type runFunc func(context.Context, *replica, *api.Request, serveFunc) (*api.Response, error)

func atOnce(ctx context.Context, r *replica, req *api.Request, serve serveFunc) (*api.Response, error) {
	return serve(ctx, r, req)
}

func answerBytes(resp *api.Response) int {
	bytes := len(resp.EncodedValue())
	for i := range resp.Rows {
		bytes += len(resp.Rows[i].Key) + len(resp.Rows[i].Value)
	}
	return bytes
}
