package balance_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/balance"
	"tidal/node/internal/state/meta"
)

// cluster is the real metadata, with groups that finish their moves when the test tells them to.
type cluster struct {
	balance.Input

	t      *testing.T
	state  *meta.State
	index  uint64
	copies int // replicas that have arrived
}

// newCluster founds a cluster of nodes written as "a" or "a/zone".
func newCluster(t *testing.T, founders ...string) *cluster {
	t.Helper()
	c := &cluster{t: t, Input: balance.Input{Nodes: map[string]balance.Node{}, Bytes: map[api.TableID]int64{}}}
	f := wire.Formation{ClusterID: api.ClusterID{1}, Level: wire.LevelScale}
	for _, spec := range founders {
		f.Members = append(f.Members, founder(spec))
	}
	c.state, _ = meta.Load(func(func(k, v []byte) bool) {})
	if _, err := c.state.Genesis(f); err != nil {
		t.Fatal(err)
	}
	c.View = c.state.View()
	for _, m := range f.Members {
		c.start(m.Node)
	}
	return c
}

func founder(spec string) wire.Founder {
	node, zone, _ := strings.Cut(spec, "/")
	return wire.Founder{Node: node, Zone: zone, Address: node, Disk: api.DiskID{node[0]}}
}

func (c *cluster) try(cmd wire.MetaCommand) error {
	c.index++
	cmd.Layout, cmd.Index = c.View.Layout(), c.index
	res, err := c.state.Apply(c.index, wire.AppendMetaCommand(nil, &cmd))
	if err != nil {
		c.t.Fatal(err)
	}
	c.View = c.state.View()
	return res.Answer.Err()
}

func (c *cluster) must(cmd wire.MetaCommand) {
	c.t.Helper()
	if err := c.try(cmd); err != nil {
		c.t.Fatalf("%s: %v", cmd.Kind, err)
	}
}

func (c *cluster) join(specs ...string) {
	for _, spec := range specs {
		c.must(wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: founder(spec)})
		c.start(founder(spec).Node)
	}
}

func (c *cluster) start(node string) {
	m, _ := c.View.Member(node)
	c.must(wire.MetaCommand{Kind: wire.MetaGrantLease, Lease: wire.Lease{
		Disk: m.Disk, Incarnation: api.Incarnation{Node: node, Start: 1}, Zone: m.Zone, Levels: wire.Levels(),
	}})
	c.Nodes[node] = balance.Node{Room: 1 << 60}
}

func (c *cluster) down(node string, since time.Duration) {
	c.must(wire.MetaCommand{Kind: wire.MetaExpireLease, Incarnation: api.Incarnation{Node: node, Start: 1}})
	c.Nodes[node] = balance.Node{Down: since}
}

func (c *cluster) remove(nodes ...string) error {
	return c.try(wire.MetaCommand{Kind: wire.MetaRemoveNodes, Nodes: nodes, Dead: !c.View.Live(nodes[0])})
}

// create makes tables on nodes written as "abc".
func (c *cluster) create(tables int, nodes string, bytes int64) {
	for range tables {
		id := c.View.NextTable
		c.must(wire.MetaCommand{Kind: wire.MetaCreateTable, Name: fmt.Sprint("t", id), Wanted: len(nodes), Nodes: strings.Split(nodes, "")})
		c.Bytes[api.TableID(id)] = bytes
	}
}

// decide applies the balancer's commands until it has none, and reports whether it had any.
func (c *cluster) decide() (decided bool) {
	c.t.Helper()
	for range 1000 {
		cmd := balance.Next(&c.Input)
		if cmd == nil {
			return decided
		}
		c.must(*cmd)
		decided = true
	}
	c.t.Fatal("the balancer decides without end")
	return decided
}

// finish completes the moves to live nodes that pick selects, and the changes of members. It
// reports whether there was anything to complete.
func (c *cluster) finish(pick func() bool) (pending bool) {
	for _, t := range c.View.Tables {
		_, to := t.Route()
		if !t.Moving() || slices.ContainsFunc(to, func(n string) bool { return !c.View.Live(n) }) {
			continue
		}
		pending = true
		if !pick() {
			continue
		}
		settle := wire.MetaCommand{Kind: wire.MetaSettleTable, Table: t.ID}
		for _, r := range t.Replicas {
			if !r.Leaving {
				settle.Voters = append(settle.Voters, r.ID)
			}
		}
		c.must(settle)
		c.copies += len(to)
	}
	settle := wire.MetaCommand{Kind: wire.MetaSettleTable, Table: api.MetaGroup}
	for _, m := range c.View.Members {
		if m.WillVote() {
			settle.Voters = append(settle.Voters, m.Replica)
		}
		if m.Retired {
			c.down(m.Node, 0)
		}
		pending = pending || m.Promoting || m.Demoting || m.Retired
	}
	c.must(settle)
	return pending
}

// runWith balances until nothing moves or more than limit replicas were copied, and returns the
// number of copies.
func (c *cluster) runWith(limit int, pick func() bool) int {
	c.t.Helper()
	c.copies = 0
	for rounds := 0; c.copies <= limit; rounds++ {
		if decided := c.decide(); !c.finish(pick) && !decided {
			break
		}
		if rounds > 100*(limit+1) {
			c.t.Fatal("the metadata voters change without end")
		}
	}
	return c.copies
}

func (c *cluster) run() int {
	c.t.Helper()
	return c.runWith(10_000, func() bool { return true })
}

// expect runs the balancer and compares the replica counts; a star marks a metadata voter.
func (c *cluster) expect(want string) {
	c.t.Helper()
	c.run()
	var got []string
	for _, n := range balance.Report(&c.Input).Nodes {
		got = append(got, fmt.Sprint(n.Node, n.Replicas, map[bool]string{true: "*"}[n.Voter]))
	}
	if strings.Join(got, " ") != want {
		c.t.Errorf("got %s, want %s", got, want)
	}
}
