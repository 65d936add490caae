package keyusage

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/mvcc"
	"tidal/node/internal/sys/quota"
)

const (
	// maxReports is the number of reports that a node has in progress at a time. Each pins files of the database.
	maxReports = 5 // a client's share is four
	// samplePeriod is the time for which the changes of a table without history are observed.
	samplePeriod = 2 * time.Second
)

// Options configure a Reporter.
type Options struct {
	Node   string // own id
	Tables *owner.Tables
	Meter  *quota.Meter // may be nil
	// Named returns a table of the metadata. Its errors are *api.Error.
	Named func(ctx context.Context, name string) (*wire.Table, error)
	Ask   func(ctx context.Context, node string, m wire.Method, payload []byte) ([]byte, error)
}

// Reporter answers the requests for the usage of tables. It is safe for concurrent use.
type Reporter struct {
	o Options

	mu      sync.Mutex
	running []*report
}

// report is a request that reads a table, or waits to read it.
type report struct {
	table  api.TableID
	client api.Principal
	ended  chan struct{}
}

// New returns a Reporter.
func New(o Options) *Reporter { return &Reporter{o: o} }

// call is the payload of wire.MethodKeyUsage. Its reply is an api.KeyUsage in JSON.
type call struct {
	Version   int    `json:"version"`
	Table     string `json:"table"`
	Depth     int    `json:"depth"`
	Separator []byte `json:"separator"`
	Client    string `json:"client"`
	Role      uint8  `json:"role"`
}

const callVersion = 1

// KeyUsage reads this node's replica of a table, or else that of another node.
func (r *Reporter) KeyUsage(ctx context.Context, client api.Principal, name string, q api.KeyUsageQuery) (api.KeyUsage, error) {
	t, err := r.o.Named(ctx, name)
	if err != nil {
		return api.KeyUsage{}, err
	}
	usage, err := r.local(ctx, client, t, q)
	if api.CodeOf(err) != api.CodeStaleOwner {
		return usage, err
	}
	payload, err := json.Marshal(call{Version: callVersion, Table: name, Depth: q.Depth, Separator: []byte(q.Separator), Client: client.Name, Role: uint8(client.Role)})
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
	client := api.Principal{Name: c.Client, Role: api.Role(c.Role)}
	usage, err := r.local(ctx, client, t, api.KeyUsageQuery{Depth: c.Depth, Separator: string(c.Separator)})
	if err != nil {
		return nil, err
	}
	return json.Marshal(usage)
}

func (r *Reporter) local(ctx context.Context, client api.Principal, t *wire.Table, q api.KeyUsageQuery) (api.KeyUsage, error) {
	own := &report{table: t.ID, client: client, ended: make(chan struct{})}
	ahead, err := r.begin(own, t.Name)
	if err != nil {
		return api.KeyUsage{}, err
	}
	defer r.end(own)
	for _, other := range ahead {
		r.o.Meter.Delayed(quota.Exports)
		select {
		case <-other.ended:
		case <-ctx.Done():
			return api.KeyUsage{}, context.Cause(ctx)
		}
	}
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
	usage.Table = t.Name
	usage.Node = r.o.Node
	usage.Sampled = !t.History.On
	usage.Total.Changes = max(usage.Total.Changes, allSampled*perMinute) // with those of deleted rows
	return usage, nil
}

// begin admits a report, and returns the reports of the same table that must end first. Only an admin may wait for those.
func (r *Reporter) begin(own *report, table string) (ahead []*report, _ error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var held int64
	for _, other := range r.running {
		if other.client == own.client {
			held++
		}
		if other.table == own.table {
			ahead = append(ahead, other)
		}
	}
	free := quota.Limit(maxReports, own.client) - int64(len(r.running))
	if !quota.Fits(held, free-1) || (len(ahead) > 0 && own.client.Role != api.RoleAdmin) {
		r.o.Meter.Refused(quota.Exports)
		return nil, &api.Error{
			Code: api.CodeTooMany, RetryAfter: time.Second,
			Message: fmt.Sprintf("node %s is reading table %s or too many others for their usage already", r.o.Node, table),
		}
	}
	r.running = append(r.running, own)
	return ahead, nil
}

func (r *Reporter) end(own *report) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.running = slices.DeleteFunc(r.running, func(other *report) bool { return other == own })
	close(own.ended)
}
