package tui

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

func (m *model) matches(t *testing.T, patterns ...string) {
	t.Helper()
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(m.View()) {
			t.Errorf("%q is not on the screen:\n%s", pattern, m.View())
		}
	}
}

func TestBrokenRowsComeFirst(t *testing.T) {
	f := troubledCluster(6)
	f.brokenTables = map[api.TableState][]string{api.TableNoOwner: {"users", "carts"}}
	f.p.Status.Window.Tolerance = &api.Tolerance{AtRisk: 4}
	m := screenOf(t, f, "none", true, 140, 100)
	m.matches(t, `> c +x down 92s .* v1\.3\.9.*\n  d .*\n  e .*\n  b .*\n  a `, "tables users, carts have no owner",
		"can lose no node", "one more node failure stops writes to 4 tables")
	m.press("2")
	if f.query.Sort != "-state" {
		t.Errorf("tables are sorted by %q", f.query.Sort)
	}
}

type prefixingAdviser struct{}

func (prefixingAdviser) CompleteAdvice(advice string) string { return "advised: " + advice }

func TestProblemsAreShownWithCompletedAdvice(t *testing.T) {
	m := screenOf(t, troubledCluster(6), "none", true, 140, 100)
	m.o.Adviser = prefixingAdviser{}
	m.matches(t, `advised: `)

	m.press("!")
	m.matches(t, `roll +\S advised: roll 7`)
}

func TestAdviceOfAnotherSystemIsCompletedOnlyOnce(t *testing.T) {
	m := probedScreen(t, 140, 24)
	m.o.Adviser = prefixingAdviser{}

	firstFrame := m.View()
	secondFrame := m.View()

	if !strings.Contains(firstFrame, "advised: ") || secondFrame != firstFrame {
		t.Errorf("the first frame is\n%s\nand the second is\n%s", firstFrame, secondFrame)
	}
}

func TestEnterOpensAProblem(t *testing.T) {
	for subject, want := range map[string]string{
		"node e": "nodes > e", "table users": "tables > users", "tables": "filter state=no-owner", "roll": "roll 7: 1 of 3 nodes done",
	} {
		m := screenOf(t, troubledCluster(400), "none", true, 120, 30)
		m.press("!")
		for i, r := range m.problemRows() {
			if r.subject == "node a" || r.subject == "table sessions" {
				t.Fatalf("%s is listed, and is not broken", r.subject)
			}
			if r.subject == subject && m.problems.index == 0 {
				m.press(strings.Repeat("j", i))
			}
		}
		m.press("enter")
		m.shows(t, want)
		m.press("esc")
		m.shows(t, "> "+subject+" ")
	}
}

func TestUsageColumnsShowNodeAndTableFigures(t *testing.T) {
	m := screenOf(t, troubledCluster(6), "none", true, 140, 40)
	m.matches(t, `REFUSED +CPU +MEM +SYNC +RTT +CONNS`, `serving .* 12 +37% +298MiB +3\.1ms +140ms +58 `)
	m.press("2")
	m.matches(t, `READS +ROWS +SIZE`, `orders .* 81 +4\.1k +2\.2MiB`, `sessions .* >8\.2k +>4\.4MiB`)
}

func TestTimesAreLocal(t *testing.T) {
	m := screenOf(t, troubledCluster(6), "none", true, 140, 40)
	m.now = func() time.Time { return at.In(time.FixedZone("JST", 9*3600)) }
	m.settled()
	m.matches(t, "12:00:00 JST", "11:58:30")
	m.press("enter")
	m.matches(t, "down since +2026-05-01 11:58:28", `last version v1\.3\.9`)
	m.press("3")
	m.shows(t, "11:58:30.000")
	m.press("4")
	m.shows(t, "2026-05-01 11:55:00")
}

func TestRollViewShowsProgressThenReport(t *testing.T) {
	f := troubledCluster(6)
	r := f.p.Roll
	r.Status, r.Nodes = api.RollRunning, r.Nodes[:2]
	r.Plan = json.RawMessage(`{"nodes":[{"node":"a"},{"node":"c"},{"node":"b"},{"node":"d","skip":"--skip"}]}`)
	r.Report = json.RawMessage(`{"status":"done","requests":990,"refused":3,"longest_ms":81,"nodes":[{"node":"a","requests":400,"unknown":"its end"}]}`)
	r.Nodes[0].Data = json.RawMessage(`{"progress":{"at":"2026-05-01T02:58:00Z","requests":10}}`)
	r.Nodes[1].Data = json.RawMessage(`{"progress":{"at":"2026-05-01T02:59:59Z","waiting":"node c to come back\u001b[2J",
		"requests":900,"refused":2,"p99_before_ms":2.5,"p99_during_ms":3.1}}`)
	m := screenOf(t, f, "none", true, 140, 40)
	m.press("4")
	m.matches(t, "1 of 3 nodes done", "2 of 900 requests so far", "2.5ms before, 3.1ms during, 4.2ms now",
		`a +done.*\n  c +stop +for 2m +waits for node c to come back\\x1b.*\n  b +waits.*\n  d +skipped +--skip`)
	if footer := m.renderer().footerHint(); strings.Count(footer.text(), "pause") != 1 || strings.Contains(m.View(), "REPORT") {
		t.Errorf("want one key that pauses, and no report yet:\n%s", m.View())
	}
	r.Status = api.RollDone
	m.settled()
	m.matches(t, `all nodes +990 +3 +81\.0ms`, `a +400 .*not counted: its end`)
}

func TestReportThatDoesNotFitSaysWhereTheRestIs(t *testing.T) {
	const pointer = "tidal roll show prints the whole report"
	f := troubledCluster(6)
	f.p.Roll.Status = api.RollDone
	f.p.Roll.Report = json.RawMessage(`{"status":"done","requests":990,"caveats":["first","second","third","fourth","the last note"]}`)

	for height := 16; height <= 30; height++ {
		m := screenOf(t, f, "none", true, 80, height)
		m.press("4")

		isWhole := strings.Contains(m.View(), "the last note")
		if isWhole == strings.Contains(m.View(), pointer) {
			t.Errorf("want either the whole report or the way to it in %d lines:\n%s", height, m.View())
		}
	}
}
