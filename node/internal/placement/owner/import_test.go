package owner_test

import (
	"context"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/raftwire"
)

func imported(id byte, keys ...string) *api.Request {
	req := &api.Request{Op: api.OpBatch, IfNoneMatch: true, ID: api.RequestID{id}}
	for _, key := range keys {
		req.Changes = append(req.Changes, api.Change{Key: key, Value: []byte("imported")})
	}
	return req
}

func TestImportNeedsAnEmptyRange(t *testing.T) {
	c := newCluster(t, 0)
	a := c.open("a")
	do := func(r *api.Request) (*api.Response, error) { return a.tables.Execute(t.Context(), table, r) }
	_, err := do(request(api.OpPut, "m", "mine"))
	c.check(err)
	for i, keys := range [][]string{{"m"}, {"a", "m"}, {"z", "a"}} {
		_, err = do(imported(byte(i+1), keys...))
		c.code("an import over a row", err, api.CodePreconditionFailed)
	}
	first, err := do(imported(9, "a", "l"))
	c.check(err)
	if again, bad := do(imported(9, "a", "l")); bad != nil || again.Version != first.Version {
		t.Errorf("a retry: %+v, %v", again, bad)
	}
}

func TestImportSeesUncommittedWrite(t *testing.T) {
	c := newCluster(t, 0)
	a := c.open("a")
	c.cut(func(_, _ string, m raftwire.RaftMessage) bool { return len(m.GetEntries()) > 0 })
	ended, cancel := context.WithCancel(t.Context())
	cancel() // the calls return, and their proposals go on
	_, _ = a.tables.Execute(ended, table, request(api.OpPut, "k", "mine"))
	_, _ = a.tables.Execute(ended, table, imported(1, "k"))
	c.cut(func(string, string, raftwire.RaftMessage) bool { return false })
	_, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "later", ""))
	c.check(err)
	if row, err := a.tables.Execute(t.Context(), table, request(api.OpGet, "k", "")); err != nil || string(row.Value) != "mine" {
		t.Errorf("the row is %+v, %v", row, err)
	}
}
