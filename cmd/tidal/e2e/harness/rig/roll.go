package rig

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/roll"
	"tidal/roll/reports"
)

// Rolled is the output of a `tidal roll` command.
type Rolled struct {
	Code           int
	Stdout, stderr []byte
	Report         reports.Report
	Began, Ended   time.Duration // since the writers began, if it was timed
}

// Met reports whether a write was under way during the roll.
func (o Rolled) Met(w *Write) bool { return w.At+w.Took > o.Began && w.At < o.Ended }

func (o Rolled) String() string { return fmt.Sprintf("%s%s", o.stderr, o.Stdout) }

// RollCmd makes a `tidal roll` that talks to the cluster's last node first.
func (c *Cluster) RollCmd(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	lastFirst := slices.Clone(c.Nodes)
	slices.Reverse(lastFirst)
	return c.Command(t, c.AsAdminAt(lastFirst, append([]string{"roll"}, args...)...)...)
}

// Roll runs `tidal roll` with arguments to its end.
func (c *Cluster) Roll(t *testing.T, args ...string) Rolled {
	t.Helper()
	cmd := c.RollCmd(t, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	err := cmd.Run()
	out := Rolled{Code: cmd.ProcessState.ExitCode(), Stdout: stdout.Bytes(), stderr: stderr.Bytes()}
	if out.Code < 0 {
		t.Fatalf("tidal roll %v: %v\n%s", args, err, out)
	}
	if lines := bytes.Split(bytes.TrimSpace(out.Stdout), []byte("\n")); len(lines) > 0 {
		_ = json.Unmarshal(lines[len(lines)-1], &out.Report) // other forms have no report
	}
	return out
}

// Agrees compares the roll's report with the writers' observations. The report covers the time between the
// first and last reading of the nodes' counters. That span contains all events, and lies within the
// command's run time.
func (o Rolled) Agrees(t *testing.T, c *Cluster, f *Fleet) {
	t.Helper()
	if o.Report.Event != "report" || o.Report.Status != "done" || o.Report.Refused != 0 || len(o.Report.Nodes) != len(c.Nodes) {
		t.Fatalf("the report is %+v\n%s", o.Report, o)
	}
	first, last := o.events(t)
	for _, n := range o.Report.Nodes {
		least, most, writers := 0, 0, map[string]bool{}
		var longest time.Duration
		for _, w := range f.Writes() {
			if w.Node != n.Node || !o.Met(&w) {
				continue
			}
			writer, _, _ := strings.Cut(w.Key, "-")
			writers[writer] = true
			most++
			longest = max(longest, w.Took)
			if at := f.Began.Add(w.At); !at.Before(first) && !at.Add(w.Took).After(last) {
				least++
			}
		}
		t.Logf("%s: the report has %d requests, and its writers sent %d to %d; longest %.1f ms (port shut %d ms), and theirs %v",
			n.Node, n.Requests, least, most, n.LongestMS, n.ShutMS, longest.Round(time.Millisecond))
		// A request in flight during a reading may count on either side: one per writer.
		if edge := len(writers); n.Unknown != "" || int(n.Requests) < least-edge || int(n.Requests) > most+edge {
			t.Errorf("node %s counted %d requests, and its writers sent %d to %d: %+v", n.Node, n.Requests, least, most, n)
		}
		// A client's wait is at least the node's figure, apart from the time that the port is closed.
		if waited := time.Duration(n.LongestMS * float64(time.Millisecond)); n.LongestMS > float64(n.ShutMS) && waited > longest+100*time.Millisecond {
			t.Errorf("node %s reports a wait of %v, and its writers waited at most %v", n.Node, waited, longest)
		}
	}
	t.Logf("report: %d requests, %d refused, longest %.1f ms, p99 %.1f ms before and %.1f ms during",
		o.Report.Requests, o.Report.Refused, o.Report.LongestMS, o.Report.P99Before, o.Report.P99During)
}

// events returns the times of the first and last printed event.
func (o Rolled) events(t *testing.T) (first, last time.Time) {
	t.Helper()
	for line := range bytes.Lines(o.Stdout) {
		var e roll.Event
		if err := json.Unmarshal(line, &e); err != nil {
			t.Fatalf("%v: %s", err, line)
		}
		if e.Event == "report" {
			continue
		}
		last = e.Time
		if first.IsZero() {
			first = e.Time
		}
	}
	return first, last
}
