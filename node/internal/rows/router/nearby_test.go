package router_test

import (
	"context"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/rows/router"
)

// replica is node a's replica, which has applied an index.
type replica struct {
	applied uint64
	err     error
}

func (r replica) ReadAsFollower(context.Context, api.TableID, *api.Request) (*api.Response, error) {
	if r.err != nil {
		return nil, r.err
	}
	return &api.Response{Value: []byte("follower")}, nil
}

func (r replica) ReadRecent(_ context.Context, _ api.TableID, _ *api.Request, index uint64) (*api.Response, error) {
	if r.applied < index {
		return nil, &api.Error{Code: api.CodeStaleOwner}
	}
	if r.err != nil {
		return nil, r.err
	}
	return &api.Response{Value: []byte("recent")}, nil
}

func (r replica) Applied(api.TableID) (uint64, bool) { return r.applied, true }

func TestReadThatMeetsADroppedTableGoesToItsSuccessor(t *testing.T) {
	t.Parallel()
	g := newFixture(t, nil)
	old, next := routeTo("b", 1), routeTo("c", 1)
	next.Table++
	next.Born.Table++
	g.dir.put(old)
	g.cluster.answer = func(_ context.Context, c call) error {
		if c.req.Born.Table == next.Table {
			return nil
		}
		g.dir.put(next)
		return &api.Error{Code: api.CodeTableNotFound}
	}
	if _, err := g.Do(t.Context(), read()); err != nil || g.cluster.nodes() != "bc" {
		t.Errorf("the read has reached %q: %v", g.cluster.nodes(), err)
	}
}

func TestQueryTakesTheCheapestWayThatIsCorrect(t *testing.T) {
	t.Parallel()
	const written = 9
	for _, c := range []struct {
		name         string
		serializable bool
		replica      replica
		owner        uint64 // the position of the owner's answers
		want         string // the answer, and the requests to the owner
	}{
		{"linearizable", false, replica{}, written, "follower"},
		{"linearizable, declined", false, replica{err: &api.Error{Code: api.CodeStaleOwner}}, written, "b confirmed"},
		{"serializable", true, replica{applied: written}, written, "recent"},
		{"serializable, behind a write", true, replica{applied: written - 1}, written, "b local"},
		{"serializable, owner behind too", true, replica{applied: written - 1}, written - 1, "b local confirmed"},
		{"serializable, future revision", true, replica{applied: written, err: &api.Error{Code: api.CodeFutureRevision}}, written, "b confirmed"},
	} {
		g := newFixture(t, func(o *router.Options) { o.Replicas = c.replica })
		route := routeTo("b", 1)
		g.dir.put(route)
		g.cluster.applied = api.Position{Table: route.Table, Index: written}
		if _, err := g.Do(t.Context(), put()); err != nil {
			t.Fatal(err)
		}
		g.cluster.applied.Index = c.owner
		do := g.Do
		if c.serializable {
			do = g.DoSerializable
		}
		resp, err := do(t.Context(), &api.Request{Op: api.OpQuery, Table: "t"})
		if err != nil {
			t.Fatalf("%s: %v", c.name, err)
		}
		steps := []string{string(resp.Value)}
		for _, sent := range g.cluster.calls()[1:] {
			steps = append(steps, map[bool]string{true: "local", false: "confirmed"}[sent.req.Local])
		}
		if got := strings.Join(steps, " "); got != c.want || resp.Owner != "b" {
			t.Errorf("%s: %q with the owner %q, want %q", c.name, got, resp.Owner, c.want)
		}
	}
}
