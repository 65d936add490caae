package faults_test

import (
	"context"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// This test aims one fault at a time at the node that the applications use, in a cluster of three. That node is the
// owner of their table, or a follower.
func TestNoSingleFaultFailsACallOrCostsALease(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	rig.Need(t, "ss")
	k := newMovingNemesis(t)
	atOwner, atFollower := k.singleFaults(t)
	for _, f := range atOwner {
		t.Run("owner/"+f.name, func(t *testing.T) { k.single(t, f, true) })
	}
	for _, f := range atFollower {
		t.Run("follower/"+f.name, func(t *testing.T) { k.single(t, f, false) })
	}
}

// singleFaults returns faults that leave a quorum. Each takes all three nodes, and hits the first.
func (k *nemesis) singleFaults(t *testing.T) (atOwner, atFollower []fault) {
	t.Helper()
	node, peers, clients := []int{0}, []int{1, 2}, []int{rig.Outside}
	atFollower = []fault{
		atFirst(k.freeze()),
		atFirst(k.frozenDisk()),
		k.cut("cut off from its peers", pairs(node, peers), pairs(peers, node)),
		k.cut("does not hear its peers", pairs(peers, node)),
		k.cut("not heard by one peer", pairs(node, peers[:1])),
	}
	atOwner = slices.Concat(atFollower, []fault{
		atFirst(k.kill(1)),
		atFirst(k.terminate()),
		k.cut("not heard by its peers", pairs(node, peers)),
		k.cut("cut off from the clients", pairs(node, clients), pairs(clients, node)),
		k.cut("not heard by the clients", pairs(node, clients)),
		k.displace(),
	})
	if !tier.Is(t, tier.Soak) {
		return atOwner, atFollower
	}
	all := slices.Concat(atOwner, []fault{
		atFirst(k.powerCut(1)),
		atFirst(k.fullDisk()),
		k.cut("cut off from all", pairs(node, peers), pairs(peers, node), pairs(node, clients), pairs(clients, node)),
	})
	return all, all
}

// atFirst confines a fault to the first of its nodes.
func atFirst(f fault) fault {
	return fault{name: f.name, begin: func(who []int) func() { return f.begin(who[:1]) }}
}

// cut drops the packets on some links, whose ends are places among the fault's nodes, or rig.Outside.
func (k *nemesis) cut(name string, links ...[][2]int) fault {
	return fault{name: name, begin: func(who []int) func() {
		ways := slices.Concat(links...)
		for i, way := range ways {
			for end, place := range way {
				if place != rig.Outside {
					ways[i][end] = who[place]
				}
			}
		}
		return k.split(ways)
	}}
}

// displace kills a founder, and runs a foreign cluster at its address while it is still a member.
func (k *nemesis) displace() fault {
	return fault{name: "displaced by a foreign cluster", begin: func(who []int) func() {
		k.killed(who[:1])
		k.startForeign(who[0])
		return func() {
			k.problem(k.endForeign(who[0]))
			k.again(who[:1])
		}
	}}
}

// single runs new applications through one fault. The fault outlasts a lease, and ends only once all applications work
// in spite of it, so that no client passes by waiting for its end.
func (k *nemesis) single(t *testing.T, f fault, atOwner bool) {
	t.Helper()
	defer k.showProblems(t)
	e := k.newEntrances(t)
	victim := k.nodeOfProxy(t, e)
	who := []int{victim, (victim + 1) % 3, (victim + 2) % 3}
	owner := who[1]
	if atOwner {
		owner = victim
	}
	admin := k.ClientOf(t, k.Founders()...)
	rig.Eventually(t, rig.Patience, func() error {
		_, err := admin.HandTable(t.Context(), appTable, api.HandOver{To: k.Nodes[owner].ID})
		return err
	})
	apps := k.startApplications(t, e, victim)
	t.Logf("the Go clients use %q", apps.nodesInUse(t))
	t.Logf("%v (%s): the fault hits %s; the owner is %s", apps.now(), time.Now().Format(time.StampMilli), k.Nodes[victim].ID, k.Nodes[owner].ID)
	stopTiming := k.timeWrites(t, who[1:])
	end := k.circumstances.begin(t, e, apps, func() func() { return f.begin(who) })
	if err := apps.awaitWork(time.Now().Add(appTTL)); err != nil {
		t.Errorf("during the fault: %v", err)
	}
	t.Logf("%v: the fault ends", apps.now())
	end()
	rig.Eventually(t, rig.Patience, func() error {
		k.look()
		return k.Health(victim)
	})
	k.Healthy(t, rig.Patience)
	t.Logf("the other nodes themselves took no write for %v", stopTiming())
	apps.finish(t)
	apps.demandNoFailure(t)
}

// nodesInUse returns the node that answers each Go client.
func (s *applications) nodesInUse(t *testing.T) (nodes []string) {
	t.Helper()
	for _, a := range s.all {
		if g, ok := a.library.(goLibrary); ok {
			row, err := g.cl.Get(t.Context(), appTable, appProbe, client.ReadOptions{})
			s.k.problem(err)
			nodes = append(nodes, a.name+": "+row.Node)
		}
	}
	return nodes
}

// timeWrites writes to some nodes without a client. stop returns each node's longest time without a success, which
// tells slow nodes or a busy machine from a slow client.
func (k *nemesis) timeWrites(t *testing.T, who []int) (stop func() []time.Duration) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	longest := make([]time.Duration, len(who))
	var writers sync.WaitGroup
	t.Cleanup(writers.Wait)
	for i, node := range who {
		writers.Go(func() {
			last := time.Now()
			for sleep.For(ctx, appThink/2) {
				a, err := k.Call(node, http.MethodPut, "/v1/tables/"+appTable+"/rows/"+appProbe, "x", nil)
				longest[i] = max(longest[i], time.Since(last).Round(time.Millisecond))
				if err == nil && a.Status == http.StatusNoContent {
					last = time.Now()
				}
			}
		})
	}
	return func() []time.Duration {
		cancel()
		writers.Wait()
		return longest
	}
}
