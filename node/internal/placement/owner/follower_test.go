package owner_test

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
)

// withFollower is withHistory with a node b that follows a, and has answered a query for the row k=old.
func withFollower(t *testing.T, f func(c *testCluster, a, b *node)) {
	t.Helper()
	o := owner.Options{Space: owner.SpaceOptions{Level: func() uint64 { return wire.Level4 }}}
	withHistory(t, o, 0, func(c *testCluster, a *node) {
		b := c.nodes["b"]
		a.must(api.OpTxn, txnOf(putOp("k", "old", 0)))
		b.expectAsFollower("old")
		f(c, a, b)
	})
}

func queryOfAll() *api.Request { return &api.Request{Op: api.OpQuery, Value: txnOf(allAt(0))} }

// expectAsFollower waits until a follower answers a linearizable query, and checks the value of the only row.
func (n *node) expectAsFollower(want string) {
	c := n.cluster
	c.Helper()
	var resp *api.Response
	var err error
	c.await("the follower answers", func() bool {
		resp, err = n.tables.ReadAsFollower(c.Context(), table, queryOfAll())
		return err == nil
	})
	answer, err := history.AnswerIn(resp)
	c.check(err)
	if rows := answer.Result.Results[0].Rows; len(rows) != 1 || string(rows[0].Value) != want {
		c.Errorf("the follower has read %+v, want the value %q", rows, want)
	}
}

func TestIsolatedFollowerAnswersNoLinearizableQuery(t *testing.T) {
	withFollower(t, func(c *testCluster, a, b *node) {
		c.isolate("b")
		a.must(api.OpTxn, txnOf(putOp("k", "new", 0)))

		// The follower has not noticed its isolation, so only the missing read index can stop it.
		_, err := b.tables.ReadRecent(c.Context(), table, queryOfAll(), 0)
		c.check(err)
		_, err = b.tables.ReadAsFollower(c.Context(), table, queryOfAll())
		c.code("a linearizable query", err, api.CodeStaleOwner)

		c.cut(nil)
		b.expectAsFollower("new")
	})
}

func TestQuarantinedFollowerAnswersNoQuery(t *testing.T) {
	withFollower(t, func(c *testCluster, _, b *node) {
		const replicaOfB = 12
		c.check(b.tables.Quarantine(c.Context(), table, replicaOfB))
		_, err := b.tables.ReadAsFollower(c.Context(), table, queryOfAll())
		c.code("a linearizable query", err, api.CodeStaleOwner)
		_, err = b.tables.ReadRecent(c.Context(), table, queryOfAll(), 0)
		c.code("a serializable query", err, api.CodeStaleOwner)
	})
}

func TestFollowerAnswersNoQueryWhileItLacksRestoredRows(t *testing.T) {
	for name, mark := range map[string]api.RestoreMark{
		"the table is closed":             {ID: "monday", Closed: true},
		"the table has opened without it": {ID: "monday", Index: 1 << 20},
	} {
		t.Run(name, func(t *testing.T) {
			withFollower(t, func(c *testCluster, _, b *node) {
				c.mark(wire.TableMarks{Restore: mark})

				_, err := b.tables.ReadAsFollower(c.Context(), table, queryOfAll())
				c.code("a linearizable query", err, api.CodeStaleOwner)
				_, err = b.tables.ReadRecent(c.Context(), table, queryOfAll(), 0)
				c.code("a serializable query", err, api.CodeStaleOwner)

				c.mark(wire.TableMarks{Restore: api.RestoreMark{ID: "monday", Index: 1}})
				b.expectAsFollower("old")
			})
		})
	}
}
