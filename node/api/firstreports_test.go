package api_test

import (
	"testing"
	"time"

	"tidal/node/api"
)

func TestEventsComeFromTheFirstNodeThatSawThem(t *testing.T) {
	failover := api.Event{Kind: api.EventOwner, From: "a", To: "b"}
	ended, leased := api.Event{Kind: api.EventLeaseEnded, Member: "a"}, api.Event{Kind: api.EventLease, Member: "a"}
	isFirst := api.FirstReports()
	for i, report := range []struct {
		second int64
		node   string
		event  api.Event
		want   bool
	}{
		{1, "b", failover, true},
		{1, "c", failover, false},
		{2, "b", failover, true}, // further tables
		{5, "c", ended, true},
		{5, "b", ended, false},
		{9, "a", api.Event{Kind: api.EventRefused}, true},
		{40, "a", failover, false},
		{40, "a", ended, false},
		{41, "a", leased, false},
		{41, "b", leased, true},
		{42, "a", failover, false},
		{60, "a", failover, true},
		{70, "a", api.Event{Kind: api.EventMetaLeader, From: "a", To: "b"}, true},
		{70, "c", api.Event{Kind: api.EventMetaLeader, To: "b"}, false},
	} {
		e := report.event
		e.Node, e.Time = report.node, time.Unix(report.second, 0)
		if isFirst(e) != report.want {
			t.Errorf("report %d, %q of node %s: want %v", i, e, e.Node, report.want)
		}
	}
}

func TestJoiningNodeDoesNotReportThePast(t *testing.T) {
	isFirst := api.FirstReports()
	isFirst(api.Event{Time: time.Unix(1, 0), Node: "a", Kind: api.EventNodeJoined, Member: "d"})
	if isFirst(api.Event{Time: time.Unix(2, 0), Node: "d", Kind: api.EventOwner, To: "b"}) {
		t.Error("a report from before the node's first lease counts")
	}
}

func TestEventsOfTwoMembersAreDistinct(t *testing.T) {
	isFirst := api.FirstReports()
	for node, member := range map[string]string{"a": "d", "b": "e"} {
		if !isFirst(api.Event{Time: time.Unix(1, 0), Node: node, Kind: api.EventLeaseEnded, Member: member}) {
			t.Errorf("the end of the lease of %s is lost", member)
		}
	}
}
