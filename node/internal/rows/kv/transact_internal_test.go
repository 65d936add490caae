package kv

import (
	"bytes"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// A replica of an older release would stop at such a batch.
func TestIfVersionNeedsLevel3AtEntryAndOwner(t *testing.T) {
	t.Parallel()
	for level, want := range map[uint64]api.Code{1: api.CodeConflict, 2: api.CodeConflict, wire.Level3: ""} {
		s, _ := newService(level)
		req := minimal(api.OpBatch, api.RoleWriter)
		req.Changes = []api.Change{{Key: "a"}, {Key: "b", IfVersion: api.Version{Table: 2, Index: 7}}}
		_, entered := s.Do(t.Context(), req, "")
		if _, served := s.Serve(t.Context(), req); api.CodeOf(entered) != want || api.CodeOf(served) != want {
			t.Errorf("level %d: %v, %v", level, entered, served)
		}
	}
}

func TestRepeatedGrantIsTheSameRequest(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	var ids []api.LeaseID
	for _, key := range []string{"first", "first", "second"} {
		l, _, err := s.GrantLeaseOnce(t.Context(), &api.Request{Table: "t", Principal: writer().Principal}, 2001*time.Millisecond, key)
		ids = append(ids, l.ID)
		if err != nil || l.TTL != 3 {
			t.Fatalf("%+v, %v", l, err)
		}
	}
	if a, b := &r.requests[0], &r.requests[1]; a.ID != b.ID || !bytes.Equal(a.Value, b.Value) || ids[0] != ids[1] || ids[0] == ids[2] {
		t.Errorf("the leases are %v", ids)
	}
}

func TestVersionOfAnotherTableMatchesNoRow(t *testing.T) {
	t.Parallel()
	s, r := newService(wire.Level3)
	conditions := []api.Condition{{Key: "k", Version: api.Version{Table: 2, Index: 7}}, {Key: "k", Version: api.Version{Table: 1, Index: 7}}}
	req := &api.Request{Table: "t", Principal: writer().Principal}
	if _, _, err := s.Transact(t.Context(), req, api.Txn{If: conditions}, ""); err != nil {
		t.Fatal(err)
	}
	sent, err := history.DecodeTxn(r.requests[0].Value)
	if err != nil || sent.If[0].Number != 7 || sent.If[1].Number >= 0 {
		t.Errorf("%+v, %v", sent, err)
	}
}
