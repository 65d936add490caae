package tui

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

// widestScreen has room for every column of every list, and for the pane.
const widestScreen = 400

// titlesOnScreen returns those of the titles that the screen shows above a list, not counting the pane.
func titlesOnScreen(m *model, titles []string) (shown []string) {
	for _, line := range m.renderer().body(m.layout().body) {
		list, _, _ := strings.Cut(line, " | ")
		headings := strings.NewReplacer("^", " ", "v", " ").Replace(list) + "  " // These letters mark the sort column.
		if !strings.HasPrefix(headings, "  "+titles[0]+" ") {
			continue
		}

		for _, title := range titles {
			if strings.Contains(headings, "  "+title+"  ") {
				shown = append(shown, title)
			}
		}
	}
	return shown
}

func titlesOf(cols []column) (titles []string) {
	for _, c := range forPerson(cols) {
		titles = append(titles, c.title)
	}
	return titles
}

// longNames is a cluster whose names and keys claim as much of a screen as they can get.
type longNames struct {
	*fixed

	focus focus
}

func (l *longNames) setFocus(to focus) { l.focus = to }

func (l *longNames) snapshot(now time.Time) Picture {
	long := strings.Repeat("x", 90)
	p := l.fixed.snapshot(now)

	status := *p.Status
	status.Tables = slices.Clone(status.Tables)
	for i := range status.Tables {
		status.Tables[i].Name += long
		status.Tables[i].InForce.Size = 1 << 30
	}
	p.Status = &status

	p.content = content{focus: l.focus, read: true, entries: []entry{{key: long}}}
	p.content.traffic.Clients = []api.ClientTraffic{{Client: long, Table: long}}
	p.content.traffic.Slow = []api.SlowRequest{{Client: long, Table: long}}
	return p
}

func TestWiderScreenNeverLosesAColumn(t *testing.T) {
	for _, c := range []struct {
		name, keys string
		titles     []string
	}{
		{"nodes", "", titlesOf(nodeColumns())},
		{"tables", "2", titlesOf(tableColumns())},
		{"activity", "2 c", titlesOf(slices.Concat(tableColumns(), activityColumns()))},
		{"rows", "2 b", []string{"KEY", "VERSION", "SIZE", "VALUE"}},
		{"changes", "2 F", []string{"KEY", "VERSION", "SIZE", "TIME", "VALUE"}},
		{"events", "3", []string{"TIME", "KIND", "TOLD BY"}},
		{"rolls", "4", titlesOf(rollColumns())},
		{"clients", "6", titlesOf(clientColumns())},
		{"slow requests", "6", []string{"SLOW AT", "CLIENT", "TABLE", "OP", "TOOK", "WHERE IT WAITED", "VIA", "KEY"}},
	} {
		for _, cluster := range []pictureSource{troubledCluster(6), &longNames{fixed: troubledCluster(6)}} {
			m := screenOf(t, cluster, "none", true, widestScreen, 40)
			for key := range strings.FieldsSeq(c.keys) {
				m.press(key)
				m.settled()
			}

			shown := requireNoColumnIsLost(t, c.name, m, c.titles)
			if len(shown) < len(c.titles)-1 { // LIMIT needs a table with a limit.
				t.Errorf("%s: the widest screen shows only %q", c.name, shown)
			}
		}
	}
}

func TestWiderScreenOfAnotherSystemNeverLosesAColumn(t *testing.T) {
	titles := []string{"NODE", "STATE", "ROLE", "VERSION", "LAG", "CERT", "SHARD", "MAY STOP"}
	if shown := requireNoColumnIsLost(t, "probed nodes", probedScreen(t, widestScreen, 24), titles); !slices.Equal(shown, titles) {
		t.Errorf("the widest screen shows only %q", shown)
	}
}

// requireNoColumnIsLost widens the screen cell by cell, and returns the titles of the widest one.
func requireNoColumnIsLost(t *testing.T, name string, m *model, titles []string) (shown []string) {
	t.Helper()
	for m.w = tinyWidth; m.w <= widestScreen; m.w++ {
		before := shown
		shown = titlesOnScreen(m, titles)
		for _, title := range before {
			if !slices.Contains(shown, title) {
				t.Errorf("%s: a screen of %d cells lacks %s, which a narrower one shows", name, m.w, title)
			}
		}
	}
	return shown
}

func TestScreenWarnsWhileAnotherClusterAnswers(t *testing.T) {
	f := newFeed(nil, "prod", DefaultInterval)
	warns := func(id api.ClusterID) bool {
		f.recordStatus(answer{status: api.Status{ClusterID: id}})
		picture := f.snapshot(f.mu.picture.At)
		return slices.ContainsFunc(picture.problems(), func(problem api.Finding) bool {
			return problem.Severe && strings.Contains(problem.Text, "another cluster")
		})
	}

	unformed, first, second := api.ClusterID{}, api.ClusterID{1}, api.ClusterID{2}
	for step, c := range []struct {
		id   api.ClusterID
		want bool
	}{{unformed, false}, {first, false}, {unformed, false}, {second, true}, {second, true}, {first, false}} {
		if got := warns(c.id); got != c.want {
			t.Errorf("answer %d, of cluster %s: the warning is %t", step, c.id, got)
		}
	}
}
