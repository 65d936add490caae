package keyusage

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/mvcc"
)

const (
	// maxReports is the number of tables that a node reports on at a time. Each pins files of the database.
	maxReports = 4
	// samplePeriod is the time for which the changes of a table without history are observed.
	samplePeriod = 2 * time.Second
)

// Options configure a Reporter.
type Options struct {
	Node   string // own id
	Tables *owner.Tables
	// Named returns a table of the metadata. Its errors are *api.Error.
	Named func(ctx context.Context, name string) (*wire.Table, error)
	Ask   func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
}

// Reporter answers the requests for the usage of tables. It is safe for concurrent use.
type Reporter struct {
	o Options

	mu      sync.Mutex
	running map[api.TableID]bool
}

// New returns a Reporter.
func New(o Options) *Reporter { return &Reporter{o: o, running: map[api.TableID]bool{}} }

// call is the payload of wire.MethodKeyUsage. Its reply is an api.KeyUsage in JSON.
type call struct {
	Version   int    `json:"version"`
	Table     string `json:"table"`
	Depth     int    `json:"depth"`
	Separator []byte `json:"separator"`
}

const callVersion = 1

// KeyUsage reads this node's replica of a table, or else that of another node.
func (r *Reporter) KeyUsage(ctx context.Context, name string, q api.KeyUsageQuery) (api.KeyUsage, error) {
	t, err := r.o.Named(ctx, name)
	if err != nil {
		return api.KeyUsage{}, err
	}
	usage, err := r.local(ctx, t, q)
	if api.CodeOf(err) != api.CodeStaleOwner {
		return usage, err
	}
	payload, err := json.Marshal(call{Version: callVersion, Table: name, Depth: q.Depth, Separator: []byte(q.Separator)})
	if err != nil {
		return usage, err
	}
	cause := "it has no other"
	for _, replica := range t.Replicas {
		if replica.Node == r.o.Node {
			continue
		}
		reply, err := r.o.Ask(ctx, replica.Node, wire.MethodKeyUsage, payload)
		switch {
		case err == nil:
			return usage, json.Unmarshal(reply, &usage)
		case ctx.Err() != nil:
			return usage, context.Cause(ctx)
		}
		cause = err.Error()
	}
	return usage, apierr.NotReady("no replica of table %s can be read: %s", name, cause)
}

// Answer answers wire.MethodKeyUsage.
func (r *Reporter) Answer(ctx context.Context, payload []byte) ([]byte, error) {
	var c call
	if err := json.Unmarshal(payload, &c); err != nil || c.Version != callVersion {
		return nil, apierr.BadRequest("node %s cannot read this request for the usage of a table", r.o.Node)
	}
	t, err := r.o.Named(ctx, c.Table)
	if err != nil {
		return nil, err
	}
	usage, err := r.local(ctx, t, api.KeyUsageQuery{Depth: c.Depth, Separator: string(c.Separator)})
	if err != nil {
		return nil, err
	}
	return json.Marshal(usage)
}

func (r *Reporter) local(ctx context.Context, t *wire.Table, q api.KeyUsageQuery) (api.KeyUsage, error) {
	if err := r.begin(t); err != nil {
		return api.KeyUsage{}, err
	}
	defer r.end(t)
	const perMinute = int64(time.Minute / samplePeriod)
	var sampled map[string]int64
	var allSampled int64
	if !t.History.On {
		sampled, allSampled = r.o.Tables.SampleChanges(ctx, t.ID, samplePeriod)
	}
	s := newSummary(q)
	leases, err := r.o.Tables.WalkKeys(ctx, t.ID, time.Minute, func(use *mvcc.KeyUse) error {
		use.Changes += sampled[string(use.Key)] * perMinute
		s.add(use)
		return nil
	})
	if err != nil {
		return api.KeyUsage{}, err
	}
	usage := s.result(leases)
	usage.Table, usage.Node, usage.Sampled = t.Name, r.o.Node, !t.History.On
	usage.Total.Changes = max(usage.Total.Changes, allSampled*perMinute) // with those of deleted rows
	return usage, nil
}

func (r *Reporter) begin(t *wire.Table) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.running[t.ID] || len(r.running) == maxReports {
		return &api.Error{
			Code: api.CodeTooMany, RetryAfter: time.Second,
			Message: fmt.Sprintf("node %s is reading table %s or %d others for their usage already", r.o.Node, t.Name, maxReports),
		}
	}
	r.running[t.ID] = true
	return nil
}

func (r *Reporter) end(t *wire.Table) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.running, t.ID)
}
