package kv

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

// replicaPair is a router to an owner with the revisions 4 to 9, and a local replica at revision 7. Each has one row,
// which is named after it.
type replicaPair struct {
	Router

	failing string
	steps   []string // head, replica or owner
}

func (p *replicaPair) Do(_ context.Context, req *api.Request) (*api.Response, error) {
	step, a := "owner", &history.Answer{Header: history.Header{Table: 2, Revision: 9}, Floor: 4}
	if req.Op == api.OpPoll {
		if poll, err := history.DecodePoll(req.Value); err == nil && poll.Confirm && !req.Local {
			step = "head"
		}
	} else if req.Local && req.Born.Table == 2 {
		step, a.Revision = "replica", 7
	}
	p.steps = append(p.steps, step)
	if step == p.failing {
		return nil, errors.New("failed")
	}
	a.Result = history.Result{Revision: a.Revision, Results: []history.Result{{Revision: a.Revision, Rows: []history.Row{{Key: step}}}}}
	return &api.Response{Value: history.EncodeAnswer(a)}, nil
}

func TestOnlyRowsOfANamedRevisionComeFromTheReplica(t *testing.T) {
	t.Parallel()
	read := func(span history.Span, revision int64) history.Txn {
		return history.Txn{Then: []history.Op{{Range: &history.Range{Span: span, Revision: revision}}}}
	}
	page := func(revision int64) history.Txn { return read(history.Prefix("k"), revision) }
	for name, x := range map[string]struct {
		txn           history.Txn
		failing, want string
	}{
		"the oldest revision":    {page(4), "", "head replica"},
		"the replica's revision": {page(7), "", "head replica"},
		"a lagging replica":      {page(8), "", "owner"},
		"a compacted revision":   {page(3), "", "head owner"},
		"no confirmation":        {page(5), "head", "head owner"},
		"a removed replica":      {page(5), "replica", "head replica owner"},
		"the current rows":       {page(0), "", "owner"},
		"one key":                {read(history.Key("k"), 5), "", "owner"},
		"a second read":          {history.Txn{Then: slices.Concat(page(5).Then, page(0).Then)}, "", "owner"},
		"a compare":              {history.Txn{If: []history.Compare{{Span: history.Key("k")}}, Then: page(5).Then}, "", "owner"},
	} {
		pair := &replicaPair{failing: x.failing}
		s := New(Options{Router: pair, Level: func() uint64 { return wire.Level3 }, Followed: func(string) int64 { return 7 }})
		a, err := s.Txn(t.Context(), writer(), &x.txn)
		if got := strings.Join(pair.steps, " "); err != nil || got != x.want {
			t.Fatalf("%s: the steps are %q, want %q: %v", name, got, x.want, err)
		}
		if r := a.Result.Results[0]; a.Revision != 9 || a.Result.Revision != 9 || r.Revision != 9 || !strings.HasSuffix(x.want, r.Rows[0].Key) {
			t.Errorf("%s: the answer is %+v", name, a)
		}
	}
}
