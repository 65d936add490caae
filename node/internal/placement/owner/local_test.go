package owner_test

import (
	"testing"

	"tidal/node/api"
)

// A replica that has never caught up serves no rows, and one without an owner
// reports an unknown lag.
func TestReplicaServesNoLocalReadsBeforeCatchingUp(t *testing.T) {
	c := newCluster(t, 0)
	c.isolate("c")
	for _, n := range c.nodes {
		c.check(n.tables.Open(t.Context(), info(table)))
	}
	a, late := c.nodes["a"], c.nodes["c"]
	a.host.Campaign(uint64(table))
	c.await("a owns the table", a.owns)
	_, err := a.tables.Execute(t.Context(), table, request(api.OpPut, "k", "one"))
	c.check(err)
	local := request(api.OpGet, "k", "")
	local.Local = true
	_, err = late.tables.Execute(t.Context(), table, local)
	c.code("a replica that has nothing", err, api.CodeStaleOwner)
	c.cut(nil)
	c.await("it has the row", func() bool {
		r, err := late.tables.Execute(t.Context(), table, local)
		if err == nil && !r.Found {
			t.Fatalf("a local read finds no row, with a lag of %d entries", r.Lag)
		}
		return err == nil && r.Lag == 0
	})
	c.isolate("c")
	c.await("it knows that nobody tells it how far the table is", func() bool {
		r, err := late.tables.Execute(t.Context(), table, local)
		c.check(err)
		return r.Found && r.Lag == api.UnknownLag
	})
}
