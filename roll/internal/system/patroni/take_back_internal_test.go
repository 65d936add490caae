package patroni

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

func TestSwitchoverGoesOnlyToTheChosenNode(t *testing.T) {
	for _, c := range []struct{ recording, chosen, request, err string }{
		{"healthy", "c", `127.0.0.11 {"leader":"a","candidate":"c"}`, "<nil>"},
		{"b-cannot-log-in", "b", "", "b does not stream"},
	} {
		recorded, api := withSwitchoverAPI(t, c.recording, "op:secret")
		err := recorded.HandOver(t.Context(), system.HandoverRequest{Leader: "a", Preferred: []string{"b", "c"}, Switchover: &system.Switchover{To: c.chosen}})

		if got := strings.Join(api.requests, "; "); got != c.request || fmt.Sprint(err) != c.err {
			t.Errorf("%s, to %s: Patroni got %q, and the error is %v", c.recording, c.chosen, got, err)
		}
	}
}

// In these recordings a leads, so it plays the successor, and b the former leader.
func TestLeadershipReturnsOnlyToANodeThatHasEverything(t *testing.T) {
	hangsInPromotion := func(s *snapshot, bytesAhead uint64) {
		status := &s.leader().status.Value
		status.Role = "replica"
		status.Senders = nil
		status.Log.Received = s.nodeWithID("b").status.Value.position() + bytesAhead
	}

	for _, c := range []struct {
		recording string
		change    func(*snapshot)
		obstacle  string
	}{
		{"healthy", func(*snapshot) {}, "<nil>"},
		{"healthy", func(s *snapshot) { hangsInPromotion(s, 0) }, "<nil>"},
		{"healthy", func(s *snapshot) { hangsInPromotion(s, 1) }, "it lacks a part of the log that a has"},
		{"healthy", func(s *snapshot) { s.leader().status.Value.Log.Written += 1 << 20 }, "b lags .*"},
		{"healthy", func(s *snapshot) { s.leader().status.Value.State = "stopped" }, "a cannot say which writes it has acknowledged"},
		{"healthy", func(s *snapshot) { s.nodeWithID("c").status.Value.Role = "primary" }, "c is a primary without the leader lock"},
		{"b-cannot-log-in", func(*snapshot) {}, "b does not stream"},
		{"paused", func(*snapshot) {}, "Patroni is paused.*"},
	} {
		s := replay(systemtest.Load(t, "4.1.5/"+c.recording)).(*cluster).observe(t.Context(), nil)
		undone := switchover{leader: s.nodeWithID("b"), successor: s.nodeWithID("a")}
		c.change(s)

		systemtest.Match(t, "the obstacle", fmt.Sprint(s.checkReturn(undone)), c.obstacle)
	}
}

func TestSuccessorMustAdmitTheFormerLeaderForReplication(t *testing.T) {
	const onlySuccessor = "host replication replicator 10.0.0.2 255.255.255.255"

	for _, c := range []struct {
		rules           []string
		successorSeenAs string
		want            string
	}{
		{[]string{"hostssl replication replicator 10.0.0.0 255.255.255.0"}, "10.0.0.2", "admitted"},
		{[]string{onlySuccessor, "host all all all"}, "10.0.0.2", "refused"},
		{[]string{"host replication other all"}, "10.0.0.2", "refused"},
		{[]string{"host replication all 10.0.0.1 255.255.255.255 reject", "host replication all all"}, "10.0.0.2", "refused"},
		{[]string{onlySuccessor, "host replication replicator a.example.com"}, "10.0.0.2", "unknown"},
		{[]string{"host replication replicator 192.168.0.0 255.255.0.0"}, "192.168.7.7", "admitted"},
		{[]string{onlySuccessor}, "192.168.7.7", "unknown"},
	} {
		member := func(name, address string) *node {
			return &node{id: name, entry: &memberEntry{Name: name}, equipment: &equipment{addresses: []netip.Addr{netip.MustParseAddr(address)}}}
		}
		leader, successor := member("a", "10.0.0.1"), member("b", "10.0.0.2")
		leader.status.Value.Senders = []sender{{Name: "b", User: "replicator", ClientAddress: c.successorSeenAs}}

		var rules []numberedHostRule
		for _, text := range c.rules {
			rule := numberedHostRule{Name: `the rule "` + text + `" of pg_hba.conf`, Method: "trust"}
			if strings.HasSuffix(text, methodReject) {
				rule.Method = methodReject
			}
			rules = append(rules, rule)
		}

		var result comparison
		checkAdmitsFormerLeader(&result, leader, successor, rules)

		got := "admitted"
		if len(result.obstacles) > 0 {
			got = "refused"
		} else if len(result.unchecked) > 0 {
			got = "unknown"
		}
		if got != c.want {
			t.Errorf("with %q, the former leader is %s, want %s", c.rules, got, c.want)
		}
	}
}
