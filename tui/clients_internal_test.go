package tui

import (
	"errors"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

func TestClientsAreSortedFilteredAndLeadToTheirTable(t *testing.T) {
	f := troubledCluster(12)
	m := screenOf(t, f, "none", true, 160, 50)
	m.press("6")
	m.matches(t, `> crawler +sessions +31\.6 +912 .* 4\.2k +table-limit.*\n  app-2 +users +2 .* 3 +2\.5k`, `crawler +sessions +put +1\.9s +commit 1\.8s, queue 60ms`)
	if strings.Contains(m.View(), "\x1b") {
		t.Error("an escape sequence reaches the terminal")
	}
	m.press("/", "behind>0", "enter")
	if strings.Contains(m.View(), "app-3") {
		t.Errorf("the filter has no effect:\n%s", m.View())
	}
	m.press("enter")
	if m.view != viewTables || f.query.Filter != "name=users" {
		t.Errorf("enter leads to view %d with the filter %q", m.view, f.query.Filter)
	}
}

func TestClientsSayWhichNodesAreMissing(t *testing.T) {
	f := troubledCluster(3)
	f.p.content.err, f.p.content.traffic.missing = errors.New("no answer"), []string{"c", "d"}
	m := screenOf(t, f, "none", true, 80, 24)
	m.press("6")
	m.matches(t, "without the clients of c, d: no answer", "crawler")
}

func TestIdleClientsLeaveTheList(t *testing.T) {
	f := troubledCluster(3)
	long := f.p.At.Add(-time.Hour)
	f.p.content.traffic.Clients = []api.ClientTraffic{{Table: "misspelt", Last: long}, {Table: "watched", Last: long, Watches: 1}, {Table: "recent", Last: f.p.At}}
	if rows := screenOf(t, f, "none", true, 80, 24).clientRows(); len(rows) != 2 {
		t.Errorf("%+v", rows)
	}
}
