package chooser

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

var twoNodes = []string{"http://a:1", "http://b:1"}

// withChooser gives f a chooser whose own probes stay unanswered.
func withChooser(t *testing.T, f func(*testing.T, *Chooser)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		ch := New(Options{Endpoints: twoNodes})
		ch.Close() // so that it starts no probes
		f(t, ch)
	})
}

func answerOf(id api.ClusterID, members ...string) *Probe {
	return &Probe{Address: twoNodes[0], Began: time.Now(), Status: api.LocalStatus{ClusterID: id, Ready: true, Members: members}}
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
		withChooser(t, func(t *testing.T, ch *Chooser) {
			t.Helper()
			ch.Record(answerOf(own, twoNodes...))
			for range 20 {
				<-time.After(time.Second)
				ch.Record(answerOf(c.id, c.members...))
			}
			if followed := ch.cluster.Load().ID != own; followed != c.follows {
				t.Errorf("%s: followed is %v", name, followed)
			}
		})
	}
}

func TestUnreadyNodeCannotTellThatAMemberHasLeft(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *Chooser) {
		t.Helper()
		ch.Record(answerOf(api.ClusterID{1}, twoNodes...))
		behind := answerOf(api.ClusterID{1}, twoNodes[0])
		behind.Status.Ready = false
		ch.Record(behind)
		if got := ch.Route(); !slices.Equal(got, twoNodes) {
			t.Errorf("calls use %v", got)
		}
	})
}
