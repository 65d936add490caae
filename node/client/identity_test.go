package client_test

import (
	"errors"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// refuses wants a write through the first endpoint to be refused unsent, for the sake of member.
func (x *fakeNodes) refuses(t *testing.T, o client.Options, member string) {
	t.Helper()
	o.Endpoints, o.Choose = x.urls[:1], true
	o.Changed = func(_, _ api.ClusterID) { t.Error("the change was accepted") }
	err := x.w.client(t, o).Delete(t.Context(), "t", "k", client.WriteOptions{})
	e, ok := errors.AsType[*client.ChangedClusterError](err)
	if !ok || e.Member != member || e.Want != (api.ClusterID{1}) || x.writes.Load() > 0 {
		t.Errorf("%v, after %d writes; want a refusal that names member %q", err, x.writes.Load(), member)
	}
}

func TestChangedClusterIsRefusedWhileAMemberHasTheFormerID(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.answers(t, 1, "a", 0)
		x.fault.Store("a", "foreign")
		x.fault.Store("b", "foreign")
		x.fault.Store("c", "slow")
		x.refuses(t, client.Options{Hints: x}, x.urls[2])
		x.refuses(t, client.Options{Hints: x}, x.urls[2])
	})
}

func TestChangedClusterIsReportedOnceAndRefusedWhenTheFormerReturns(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.answers(t, 1, "a", 0)
		x.fault.Store("a", "foreign")
		x.fault.Store("b", "foreign")
		x.fault.Store("c", "frozen")
		reports := 0
		o := client.Options{Endpoints: x.urls[:1], Choose: true, Hints: x, Changed: func(from, to api.ClusterID) {
			reports++
			if from != (api.ClusterID{1}) || to != (api.ClusterID{2}) {
				t.Errorf("a change from %s to %s", from, to)
			}
		}}
		for range 2 {
			if _, err := x.w.client(t, o).Status(t.Context()); err != nil || reports != 1 {
				t.Errorf("%v, after %d reports", err, reports)
			}
		}
		x.answers(t, 1, "a", 0)
		x.fault.Delete("c")
		<-time.After(time.Minute)
		x.refuses(t, client.Options{Hints: x}, x.urls[2])
		x.hints.Former[0].Left = x.hints.Former[0].Left.Add(-30 * 24 * time.Hour)
		x.answers(t, 1, "a", 0)
	})
}

func TestEndpointThatAnswersLateIsCheckedBeforeAWrite(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.answers(t, 1, "a", 0)
		x.fault.Store("a", "slow and foreign")
		x.fault.Store("b", "frozen")
		x.fault.Store("c", "frozen")
		x.refuses(t, client.Options{Hints: x}, "")
	})
}

func TestExpectedClusterNeedsNoHints(t *testing.T) {
	withFakeNodes(t, func(t *testing.T, x *fakeNodes) {
		t.Helper()
		x.fault.Store("a", "foreign")
		x.refuses(t, client.Options{Cluster: api.ClusterID{1}}, "")
	})
}
