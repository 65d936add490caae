package tui

import (
	"context"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll/recipe/probed"
)

// troubledProbes is a Prober whose texts would clear a terminal.
type troubledProbes struct{}

func (troubledProbes) Run(context.Context) {}

func (troubledProbes) Snapshot() (probed.Cluster, []api.Finding) {
	const escape = "\x1b[2J"
	return probed.Cluster{Name: "pg", LagUnit: "bytes", Nodes: []probed.Node{
		{Node: "a", State: probed.Serving, Role: "leader", Version: "15", Lag: new(2048.0), Expires: new(at.Add(72 * time.Hour)), MayStop: new(true)},
		{Node: "b", State: probed.Stale, Age: 12 * time.Second, Version: escape, MayStop: new(false), WhyNotStop: escape},
		{Node: "c", State: probed.Unknown, Why: escape, Group: escape, Unknown: map[probed.Probe]string{probed.Ready: "no curl" + escape}},
	}}, []api.Finding{{Text: escape}}
}

func probedScreen(t *testing.T, w, h int) *model {
	t.Helper()
	f := newFeed(nil, "pg", DefaultInterval)
	earlier, _ := troubledProbes{}.Snapshot()
	earlier.Nodes[2].State = probed.Serving
	f.mu.picture.setProbed(&earlier, nil, at)
	cluster, findings := troubledProbes{}.Snapshot()
	f.mu.picture.setProbed(&cluster, findings, at)
	m := screenOf(t, f, "none", true, w, h)
	m.o.Prober = troubledProbes{}
	return m
}

func TestProbedNodesShowTheirValuesAgesAndCauses(t *testing.T) {
	for want, keys := range map[string][]string{
		"a * serving leader 15 2.0KiB 3d - yes": nil,
		"b ? stale 12s":                         nil,
		"c ? unknown ? ? ?":                     nil,
		"ready no curl":                         {"enter"},
		"TIME WHAT":                             {"tab"},
		"filter role=leader (1)":                {"/", "role=leader", "enter"},
		"only for tidal's own clusters":         {"d"},
	} {
		m := probedScreen(t, 80, 24)
		m.press(keys...)
		if !strings.Contains(strings.Join(strings.Fields(m.View()), " "), want) {
			t.Errorf("after %q the screen lacks %q:\n%s", keys, want, m.View())
		}
	}
}

func TestProbedScreenShowsDatabasesAndSpareNodes(t *testing.T) {
	cluster := probed.Cluster{Name: "etcd", CanLose: new(1), Nodes: []probed.Node{
		{Node: "a", State: probed.Serving, MayStop: new(true), Database: &probed.Database{Bytes: 3 << 29, QuotaBytes: 2 << 30}},
	}}
	f := newFeed(nil, "etcd", DefaultInterval)
	f.mu.picture.setProbed(&cluster, nil, at)
	m := screenOf(t, f, "none", true, 100, 24)
	m.o.Prober = troubledProbes{}

	for _, want := range []string{"can lose 1 node", "DB OF QUOTA", "1.5GiB 75% yes"} {
		if !strings.Contains(strings.Join(strings.Fields(m.View()), " "), want) {
			t.Errorf("the screen lacks %q:\n%s", want, m.View())
		}
	}
}

func TestProbedScreenShowsTheShardOfEachNode(t *testing.T) {
	cluster := probed.Cluster{Name: "cache", Nodes: []probed.Node{
		{Node: "a", State: probed.Serving, MayStop: new(true), Zone: "east", Group: "first"},
		{Node: "b", State: probed.Serving, MayStop: new(true), Zone: "east", Group: "second"},
	}}
	f := newFeed(nil, "cache", DefaultInterval)
	f.mu.picture.setProbed(&cluster, nil, at)
	m := screenOf(t, f, "none", true, 100, 24)
	m.o.Prober = troubledProbes{}

	for _, want := range []string{"SHARD MAY STOP", "first yes", "second yes"} {
		if !strings.Contains(strings.Join(strings.Fields(m.View()), " "), want) {
			t.Errorf("the screen lacks %q:\n%s", want, m.View())
		}
	}
}

func TestProbedScreensFitAndStayTextAfterEveryKey(t *testing.T) {
	for _, size := range [][2]int{{10, 3}, {40, 10}, {80, 24}, {200, 50}} {
		for key := range strings.FieldsSeq("1 2 3 4 5 6 ? d u o b F c s y R j tab enter") {
			m := probedScreen(t, size[0], size[1])
			for _, next := range []string{key, "enter", key} {
				m.press(next)
				for text := range strings.SplitSeq(m.View(), "\n") {
					if strings.Contains(text, "\x1b") || width(text) > size[0] || !m.offers(m.currentTab()) {
						t.Fatalf("at %v after %s: %q", size, key, text)
					}
				}
			}
		}
	}
}

func TestLongReasonAgainstAStopIsShownWholeAt80Columns(t *testing.T) {
	const reason = "replica d has not replayed the leader's log within 3s, and is the only synchronous standby that the commits wait for"
	cluster := probed.Cluster{Name: "pg"}
	for _, id := range []string{"a", "b"} {
		cluster.Nodes = append(cluster.Nodes, probed.Node{Node: id, State: probed.Serving, Incarnation: "1.79893873171e+09", MayStop: new(false), WhyNotStop: reason})
	}
	f := newFeed(nil, "pg", DefaultInterval)
	f.mu.picture.setProbed(&cluster, nil, at)
	m := screenOf(t, f, "none", true, 80, 24)
	m.o.Prober = troubledProbes{}

	if !strings.Contains(strings.Join(strings.Fields(m.View()), " "), "may a or b stop? no: "+reason) {
		t.Errorf("the reason is cut off:\n%s", m.View())
	}

	m.press("enter")
	m.shows(t, "1798938731.71")
}
