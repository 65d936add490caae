package kv

import (
	"context"
	"slices"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/watch"
)

// recorder is a router that keeps its requests, and fails those that are not local with err.
type recorder struct {
	Router

	requests []api.Request
	err      error
}

func (r *recorder) Do(_ context.Context, req *api.Request) (*api.Response, error) {
	r.requests = append(r.requests, *req)
	if r.err != nil && !req.Local {
		return nil, r.err
	}
	return &api.Response{Value: new(history.Answer).Encode()}, nil
}

func (r *recorder) Serve(ctx context.Context, req *api.Request) (*api.Response, error) {
	return r.Do(ctx, req)
}

func (r *recorder) Relay(ctx context.Context, req *api.Request) (*api.Response, error) {
	return r.Do(ctx, req)
}

func newService(level uint64) (*Service, *recorder) {
	r := &recorder{}
	return New(Options{
		Router: r, Forwarded: r, Level: func() uint64 { return level }, NewID: func() api.RequestID { return api.RequestID{0xff, 1} },
		TableID: func(context.Context, string) (api.TableID, error) { return 2, nil },
	}), r
}

// minimal returns the smallest valid request of an operation.
func minimal(op api.Op, role api.Role) *api.Request {
	req := &api.Request{Op: op, Table: "t", Principal: api.Principal{Name: "x", Role: role}}
	if d, _ := describe(op); d.takes&key != 0 {
		req.Key = "k"
	}
	return req
}

func writer() Caller {
	return Caller{Principal: api.Principal{Name: "x", Role: api.RoleWriter}, Table: "t"}
}

func TestOwnerChecksRoleOfForwardedRequest(t *testing.T) {
	t.Parallel()
	s, _ := newService(wire.Level3)
	for _, op := range api.Ops() {
		for _, role := range []api.Role{api.RoleNone, api.RoleReader, api.RoleWriter, api.RoleAdmin} {
			_, served := s.Serve(t.Context(), minimal(op, role))
			_, relayed := s.Relay(t.Context(), minimal(op, role))
			d, _ := describe(op)
			want := api.CodeForbidden
			if role >= d.role {
				want = ""
			}
			if api.CodeOf(served) != want || api.CodeOf(relayed) != want || (want == "" && (role == api.RoleNone || (role == api.RoleReader && op.Writes()))) {
				t.Errorf("%s by a %s: %v, %v", op, role, served, relayed)
			}
		}
	}
}

func TestReleasedLevelsGetOnlyReleasedOperations(t *testing.T) {
	t.Parallel()
	released := []api.Op{api.OpGet, api.OpHead, api.OpPut, api.OpDelete, api.OpBatch, api.OpScan}
	s, r := newService(wire.LevelScale)
	for _, op := range api.Ops() {
		if _, err := s.Serve(t.Context(), minimal(op, api.RoleAdmin)); (err == nil) != slices.Contains(released, op) {
			t.Errorf("%s at the owner: %v", op, err)
		}
	}
	r.requests = nil
	if _, err := s.Compact(t.Context(), writer(), 1); api.CodeOf(err) != api.CodeNoHistory || len(r.requests) > 0 {
		t.Errorf("at the entry: %v, and %d requests were routed", err, len(r.requests))
	}
}

func TestDoRefusesUnknownOperationsAndUncheckedArguments(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	for _, op := range []api.Op{0, api.OpTxn, api.Op(len(api.Ops()) + 1), 255} {
		if _, err := s.Do(t.Context(), minimal(op, api.RoleAdmin), ""); api.CodeOf(err) != api.CodeBadRequest || len(r.requests) > 0 {
			t.Errorf("%s: %v", op, err)
		}
	}
}

func TestTransactionWithoutWritesIsAQuery(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	reader := Caller{Principal: api.Principal{Role: api.RoleReader}, Table: "t"}
	read := history.Op{Range: &history.Range{Span: history.Key("k")}}
	if _, err := s.Txn(t.Context(), reader, &history.Txn{Then: []history.Op{read}}); err != nil || r.requests[0].Op != api.OpQuery {
		t.Errorf("%v, %+v", err, r.requests)
	}
	hidden := &history.Txn{Else: []history.Op{{Txn: &history.Txn{Else: []history.Op{{Put: &history.Put{Key: "k"}}}}}}}
	if _, err := s.Serializable(t.Context(), reader, hidden); api.CodeOf(err) != api.CodeForbidden {
		t.Errorf("a nested put by a reader: %v", err)
	}
}

func TestGrantGetsItsLeaseIDAndLeastTTLAtTheEntry(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	if _, err := s.GrantLease(t.Context(), writer(), 0, -1); err != nil {
		t.Fatal(err)
	}
	if q, err := history.DecodeLeaseRequest(r.requests[0].Value); err != nil || q.ID <= 0 || q.TTL != history.MinTTL {
		t.Errorf("%+v, %v", q, err)
	}
}

func TestSerializableReadTakesAnyStateOnlyWithoutAnOwner(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	s.o.Serializable = r.Do
	if _, err := s.Serializable(t.Context(), writer(), &history.Txn{}); err != nil || len(r.requests) != 1 || r.requests[0].Local {
		t.Errorf("with an owner: %v, %+v", err, r.requests)
	}
	r.requests, r.err = nil, &api.Error{Code: api.CodeNoOwner}
	if _, err := s.Serializable(t.Context(), writer(), &history.Txn{}); err != nil || r.requests[0].Deadline.IsZero() {
		t.Errorf("with an owner that has just frozen: %v, %+v", err, r.requests)
	}
	r.requests, r.err = nil, nil
	s.o.Owned = func(string) bool { return false }
	_, err := s.Serializable(t.Context(), writer(), &history.Txn{})
	if err != nil || len(r.requests) != 1 || !r.requests[0].Local {
		t.Errorf("without an owner: %v, %+v", err, r.requests)
	}
}

func TestSerializableReadAtAProxyNeverTakesAnOldState(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	r.err = &api.Error{Code: api.CodeNoOwner}
	if _, err := s.Serializable(t.Context(), writer(), &history.Txn{}); api.CodeOf(err) != api.CodeNoOwner {
		t.Errorf("without an owner: %v, %+v", err, r.requests)
	}
}

func TestPollsStayOutOfTheLatency(t *testing.T) {
	t.Parallel()
	s, _ := newService(wire.Level3)
	observed := 0
	s.o.Latency = func(time.Time, time.Duration) { observed++ }
	_, polled := s.CurrentRevision(t.Context(), writer())
	_, renewed := s.RenewLease(t.Context(), writer(), 1)
	if polled != nil || renewed != nil || observed != 1 {
		t.Errorf("%v, %v: %d latencies", polled, renewed, observed)
	}
}

func TestPollIsPinnedToItsTableAndNotToTheName(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	if _, err := s.poll(t.Context(), watch.Table{Name: "t", ID: 7}, history.Poll{}); err != nil || r.requests[0].Born.Table != 7 {
		t.Errorf("got %v, with the requests %+v", err, r.requests)
	}
}

func TestClientsDoNotShareIdempotencyKeys(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	for _, client := range []string{"x", "x", "y"} {
		req := minimal(api.OpPut, api.RoleWriter)
		req.Principal.Name = client
		if _, err := s.Do(t.Context(), req, "key"); err != nil {
			t.Fatal(err)
		}
	}
	if first, again, other := r.requests[0].ID, r.requests[1].ID, r.requests[2].ID; first != again || first == other {
		t.Errorf("the ids are %x and %x, and the other client's is %x", first, again, other)
	}
}

func TestFencedNodeRoutesNoRequest(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	s.o.Fence = func() error { return &api.Error{Code: api.CodeNotReady} }
	if _, err := s.Do(t.Context(), minimal(api.OpGet, api.RoleReader), ""); api.CodeOf(err) != api.CodeNotReady || len(r.requests) > 0 {
		t.Errorf("got %v, and %d requests were routed", err, len(r.requests))
	}
}
