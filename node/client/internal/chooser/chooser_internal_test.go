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

func TestTurnThatBeginsAtANodeGoesOnToTheOthers(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *Chooser) {
		t.Helper()
		for i, node := range []string{"a", "b"} {
			answer := answerOf(api.ClusterID{1})
			answer.Address = twoNodes[i]
			answer.Status.Node = node
			ch.Record(answer)
		}

		turn := ch.NewTurn()
		turn.BeginAt("b")
		first, _ := turn.Next()
		second, _ := turn.Next()
		if first != twoNodes[1] || second != twoNodes[0] {
			t.Errorf("the attempts go to %s and %s", first, second)
		}
	})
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

func TestReleaseIsCheckedAgainAfterAnAddressHasFailed(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *Chooser) {
		t.Helper()
		ch.Record(answerOf(api.ClusterID{1}, twoNodes...))
		if !ch.IsReleaseChecked(twoNodes[0]) {
			t.Error("an answer has not checked the release")
		}

		ch.Avoid(twoNodes[0])
		if ch.IsReleaseChecked(twoNodes[0]) {
			t.Error("the release still counts as checked, although any node may answer there now")
		}
	})
}

func TestReadyNodeOfAnotherClusterIsWorseThanAnUnreadyOneOfTheOwn(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *Chooser) {
		t.Helper()
		unready := answerOf(api.ClusterID{1}, twoNodes...)
		unready.Status.Ready = false
		ch.Record(unready)

		stranger := answerOf(api.ClusterID{2}, twoNodes...)
		if ch.IsReady(stranger) || ch.IsBetter(stranger, unready) {
			t.Error("the client would move to the node of the other cluster")
		}
	})
}

// Versions and revisions mean something else in a recovered cluster, so the application must be
// able to drop them before a request goes there.
func TestApplicationHearsOfARecoveryBeforeTheClientFollowsIt(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *Chooser) {
		t.Helper()
		own := wire.NewClusterID(api.ClusterID{})
		recovered := wire.NewClusterID(own)
		var clusterDuringCall api.ClusterID
		ch.o.Changed = func(_, _ api.ClusterID) { clusterDuringCall = ch.Cluster().ID }

		ch.Record(answerOf(own, twoNodes...))
		ch.Record(answerOf(recovered, twoNodes...))
		if clusterDuringCall != own || ch.Cluster().ID != recovered {
			t.Errorf("the cluster was %s during the call, and is %s now", clusterDuringCall, ch.Cluster().ID)
		}
	})
}

func TestClientWithAFixedClusterIDRefusesARecoveredClusterAndSaysSo(t *testing.T) {
	withChooser(t, func(t *testing.T, ch *Chooser) {
		t.Helper()
		own := wire.NewClusterID(api.ClusterID{})
		recovered := wire.NewClusterID(own)
		ch.o.Cluster = own

		ch.Record(answerOf(own, twoNodes...))
		ch.Record(answerOf(recovered, twoNodes...))
		_, refusal := ch.Outlook()
		if refusal == nil || ch.Cluster().ID != own {
			t.Errorf("the cluster is %s, and the refusal is %v", ch.Cluster().ID, refusal)
		}
	})
}
