package cluster_test

import (
	"context"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/rafthost"
)

// halt stalls a node's raft loop until the returned function is called.
func (r *running) halt() (resume func()) {
	halted, gate, ended := make(chan struct{}), make(chan struct{}), make(chan struct{})
	go func() {
		defer close(ended)
		_ = r.host.Add(r.ctx, rafthost.GroupOptions{ // not a voter, so it applies nothing and needs no machine
			Group: 1 << 40, Replica: 1, Voters: []uint64{2}, First: func(*store.Batch) { close(halted); <-gate },
		})
	}()
	<-halted
	return func() { close(gate); <-ended }
}

// This test stalls the node that leads the metadata and owns a table. After the failover
// it forwards new and pending requests, while tables are created and dropped.
func TestNodeWithStalledLoopForwardsAfterFailover(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(6)
		lead := b.metaLeader()
		mine := ""
		b.within(time.Minute, lead+" owns a table", func() bool {
			for _, name := range []string{"t0", "t1", "t2", "t3", "t4", "t5"} {
				if r, ok := b.at(lead).cluster.Peers.Find(name); ok && r.Owner == lead {
					mine = name
				}
			}
			return mine != ""
		})
		still, id := b.at(lead), api.TableID(0)
		resume := still.halt()
		begun := make(chan error, 2)
		ctx, cancel := context.WithTimeout(b.Context(), api.Patience)
		defer cancel()
		r, _ := still.cluster.Peers.Find(mine)
		id = r.Table
		for _, req := range []*api.Request{
			{Op: api.OpPut, ID: api.RequestID{1}, Table: mine, Key: "k", Value: []byte("v")},
			{Op: api.OpGet, Table: mine, Key: "k"},
		} {
			go func() {
				_, err := still.tables.Execute(ctx, id, req)
				begun <- err
			}()
		}
		owner := ""
		b.within(3*time.Second, "another node owns "+mine, func() bool {
			r, _ := still.cluster.Peers.Find(mine)
			owner = r.Owner
			return owner != "" && owner != lead
		})
		for range 2 {
			if err := <-begun; api.KindOf(api.CodeOf(err)).Route == false || ctx.Err() != nil {
				t.Errorf("what had begun ends as %v", err)
			}
		}
		b.within(3*time.Second, "another node leads the metadata", func() bool {
			now := still.cluster.Status().MetaLeader
			return now != "" && now != lead
		})
		if via := still.cluster.Metadata.Elsewhere(); via == "" || via == lead {
			t.Errorf("what %s cannot know, %q does", lead, via)
		}
		at := time.Now()
		_, _, err := b.at(owner).admin.CreateTable(b.Context(), "new", api.TableSettings{})
		b.check(err)
		b.check(b.at(owner).admin.DropTable(b.Context(), mine))
		if took := time.Since(at); took > 2*time.Second {
			t.Errorf("tables came and went within %v", took)
		}
		if _, _, err = still.admin.CreateTable(b.Context(), "late", api.TableSettings{}); api.CodeOf(err) != api.CodeNotReady || api.AsError(err).Outcome() != api.OutcomeNone {
			t.Errorf("a table that %s is asked for: %v", lead, err)
		}
		resume()
		b.within(5*time.Second, lead+" knows what came and went", func() bool {
			_, there := still.cluster.Peers.Find(mine)
			r, ok := still.cluster.Peers.Find("new")
			return !there && ok && r.Owner != "" && still.cluster.Metadata.Elsewhere() == ""
		})
		owns := func() bool { return still.cluster.Placement.Owned() > 0 }
		b.never(50*time.Second, lead+" is given tables soon after its stall", owns)
		b.within(20*time.Second, lead+" owns tables again", owns)
	})
}
