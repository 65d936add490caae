package client

import (
	"context"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

var twoNodes = []string{"http://a:1", "http://b:1"}

// withChooser gives f a chooser whose own probes stay unanswered.
func withChooser(t *testing.T, f func(*testing.T, *chooser)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c, err := newClient(Options{Endpoints: twoNodes}, func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed })
		if err != nil {
			t.Fatal(err)
		}
		c.Close() // so that it starts no probes
		f(t, c.nodes)
	})
}

func answerOf(id api.ClusterID, members ...string) *probe {
	return &probe{address: twoNodes[0], began: time.Now(), status: api.LocalStatus{ClusterID: id, Ready: true, Members: members}}
}

func TestClientFollowsNeitherAnAncestorNorHalfOfItsAddresses(t *testing.T) {
	ancestor := api.ClusterID{1}
	own := wire.NewClusterID(ancestor)
	for name, c := range map[string]struct {
		id      api.ClusterID
		members []string
		follows bool
	}{
		"all addresses": {wire.NewClusterID(api.ClusterID{}), twoNodes, true},
		"half of them":  {wire.NewClusterID(api.ClusterID{}), twoNodes[:1], false},
		"the ancestor":  {ancestor, twoNodes, false},
	} {
		withChooser(t, func(t *testing.T, ch *chooser) {
			t.Helper()
			ch.record(answerOf(own, twoNodes...))
			for range 20 {
				<-time.After(time.Second)
				ch.record(answerOf(c.id, c.members...))
			}
			if followed := ch.cluster.Load().id != own; followed != c.follows {
				t.Errorf("%s: followed is %v", name, followed)
			}
		})
	}
}

func TestUnreadyNodeCannotTellThatAMemberHasLeft(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *chooser) {
		t.Helper()
		ch.record(answerOf(api.ClusterID{1}, twoNodes...))
		behind := answerOf(api.ClusterID{1}, twoNodes[0])
		behind.status.Ready = false
		ch.record(behind)
		if got := ch.route(); !slices.Equal(got, twoNodes) {
			t.Errorf("calls use %v", got)
		}
	})
}

func TestSilentRequestStaysOnASlowNetworkOrWithoutABudget(t *testing.T) {
	for name, c := range map[string]struct {
		roundTrip     time.Duration
		spent, leaves bool
	}{
		"a fast network": {leaves: true},
		"a slow network": {roundTrip: time.Second},
		"no budget":      {spent: true},
	} {
		withChooser(t, func(t *testing.T, ch *chooser) {
			t.Helper()
			g := guard{c: ch.c, address: twoNodes[0], sign: time.Now(), interval: time.Second / 2, grace: time.Second}
			<-time.After(2 * time.Second)
			p := answerOf(api.ClusterID{1}, twoNodes...)
			p.took = c.roundTrip
			ch.record(p)
			for left := c.spent; left; {
				left = ch.c.retries.take()
			}
			if leaves := g.mustLeave(2 * time.Second); leaves != c.leaves {
				t.Errorf("%s: leaves is %v", name, leaves)
			}
		})
	}
}
