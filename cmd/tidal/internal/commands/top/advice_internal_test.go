package top

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/tui"
)

// countingCompleter is a shell.Completer that appends a flag to each text.
type countingCompleter struct{ calls int }

func (c *countingCompleter) CompleteNote(note string) string { return note }

func (c *countingCompleter) CompleteAdvice(advice string) string {
	c.calls++
	return advice + " --cluster db"
}

func TestAdviceIsCompletedOnceAndItsCacheStaysSmall(t *testing.T) {
	source := &countingCompleter{}
	adviser := newCachingAdviser(source)

	for range 2 {
		if got := adviser.CompleteAdvice("tidal roll resume"); got != "tidal roll resume --cluster db" || source.calls != 1 {
			t.Errorf("the advice is %q after %d completions", got, source.calls)
		}
	}

	for age := range 3 * maxCachedAdvice {
		adviser.CompleteAdvice(strconv.Itoa(age))
	}
	if len(adviser.completed) > maxCachedAdvice {
		t.Errorf("the cache has %d texts", len(adviser.completed))
	}
}

func TestSnapshotNamesTheClusterInProblemsAndNotes(t *testing.T) {
	const found, want = "tidal roll resume", "tidal roll resume --cluster db"
	report := tui.Report{Problems: []string{found}, Findings: []api.Finding{{Text: found}}}

	completed := withCompletedAdvice(report, &countingCompleter{})

	if completed.Problems[0] != want || completed.Findings[0].Text != want {
		t.Errorf("the snapshot has %q and %+v", completed.Problems, completed.Findings)
	}
	if report.Problems[0] != found || report.Findings[0].Text != found {
		t.Errorf("the original has become %q and %+v", report.Problems, report.Findings)
	}
}

func TestOnceCompletesAdviceForPeopleButNotForPrograms(t *testing.T) {
	// A cluster whose metadata has no leader always has a problem to show.
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_ = json.NewEncoder(w).Encode(api.Status{Cluster: "prod"})
	}))
	defer node.Close()

	cl, err := client.New(client.Options{Endpoints: []string{node.URL}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()

	for format, wantsFlag := range map[string]bool{console.FormatTable: true, console.FormatJSON: false} {
		var stdout strings.Builder
		a := &app{}
		a.Stdout = &stdout
		a.Completer = &countingCompleter{}

		err = a.topOnce(&cli.Context{Context: t.Context()}, cl, tui.Options{}, format)

		if stdout.Len() == 0 || strings.Contains(stdout.String(), "--cluster db") != wantsFlag {
			t.Errorf("as %s, top ends with %v and prints:\n%s", format, err, &stdout)
		}
	}
}
