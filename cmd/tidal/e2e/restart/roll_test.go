package restart_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/roll"
)

// Parameters of a roll under load.
const (
	rollWriters = 16
	rollPace    = 25 // writes per second and writer

	rollWarm = 500 * time.Millisecond // warm-up for handshakes and first writes, excluded from the baseline
)

// This test rolls a cluster in place under sixteen writers that are pinned to their nodes and never retry.
// They must not notice, and the roll's report must match their observations.
func TestRollInPlaceRefusesNothing(t *testing.T) {
	forEachSize(t, func(t *testing.T, nodes int) {
		t.Helper()
		results := repeat(t, 10, func(t *testing.T) rollResult {
			t.Helper()
			return rollRun(t, nodes)
		})
		before, during := reportRolls(t, results)
		if tier.Is(t, tier.Soak) { // the other tiers shorten the roll, which puts its few slow writes into the p99
			tier.Goal(t, "the p99 during a roll", during, 2*before)
		}
	})
}

// rollBefore returns the duration of the load before a roll. The soak tier uses its latencies as the
// baseline, so it must include flushes and compactions.
func rollBefore(t *testing.T) time.Duration {
	t.Helper()
	return tier.Pick(t, time.Second, 2*time.Second, 10*time.Second)
}

// settling adds a short settle time to a roll's arguments. The soak tier keeps the default.
func settling(t *testing.T, args ...string) []string {
	t.Helper()
	if tier.Is(t, tier.Soak) {
		return args
	}
	return append(args, "--settle", "300ms")
}

// rollResult is the writers' latencies in one run.
type rollResult struct{ longest, before, during time.Duration }

// reportRolls prints each run's latencies, holds the longest waits to their goal, and returns the medians of the p99.
func reportRolls(t *testing.T, results []rollResult) (p99Before, p99During time.Duration) {
	t.Helper()
	var longest, before, during []time.Duration
	for _, r := range results {
		longest = append(longest, r.longest)
		before = append(before, r.before)
		during = append(during, r.during)
	}
	t.Logf("p99 of each run before the roll: %v; during it: %v", before, during)
	demandWaits(t, longest)
	return rig.Median(before), rig.Median(during)
}

func rollRun(t *testing.T, nodes int) rollResult {
	t.Helper()
	c := rig.NewCluster(t, rig.Options{Nodes: nodes})
	c.StartAll(t)
	tables := c.CreateTables(t, rig.FleetTables)
	f := launchKeeping(t, c.Targets(), tables)
	rig.Pause(rollWarm + rollBefore(t))
	out := timedRoll(t, c, f, settling(t, "--yes", "-o", "json")...)
	f.Stop()
	if out.Code != 0 {
		t.Fatalf("tidal roll ended with %d\n%s", out.Code, out)
	}
	return unnoticed(t, c, f, tables, out)
}

// unnoticed checks that the writers did not notice the timed rolls, that each report matches their
// observations, and that every row reads back.
func unnoticed(t *testing.T, c *rig.Cluster, f *rig.Fleet, tables []string, rolls ...rig.Rolled) rollResult {
	t.Helper()
	r := rig.Summarise(f.Writes(), rolls[len(rolls)-1].Ended)
	for _, out := range rolls {
		t.Logf("rolled in %v", (out.Ended - out.Began).Round(time.Millisecond))
		out.Agrees(t, c, f)
	}
	t.Logf("%s", r)
	if r.Refused > 0 {
		t.Errorf("%d of %d writes were not answered 2xx", r.Refused, r.Total)
	}
	tier.Goal(t, "the longest write", r.Longest.Took, api.Patience)
	wrong, _ := rig.ReadBack(c.Targets(), append(f.Writes(), f.Unsent(tables)...), rig.FollowerLag)
	rig.ShowList(t, "read back", wrong)
	var before, during []time.Duration
	for _, w := range f.Writes() {
		switch {
		case w.At < rollWarm:
		case w.At+w.Took <= rolls[0].Began:
			before = append(before, w.Took)
		case slices.ContainsFunc(rolls, func(o rig.Rolled) bool { return o.Met(&w) }): // excludes writes between two rolls
			during = append(during, w.Took)
		}
	}
	return rollResult{r.Longest.Took.Round(time.Millisecond), rig.P99(before), rig.P99(during)}
}

// launchKeeping starts the writers of a roll.
func launchKeeping(t *testing.T, targets []rig.Target, tables []string) *rig.Fleet {
	t.Helper()
	f := launchLoyal(t, targets, tables, 0)
	for i := range rollWriters {
		w := &rig.Writer{Fleet: f, ID: i, Table: tables[i%len(tables)], Every: time.Second / rollPace}
		w.First = w.Every * time.Duration(i) / rollWriters // spread over one period
		f.Writers = append(f.Writers, w)
		f.Wg.Go(func() { keep(w, i%len(targets)) })
	}
	return f
}

// keep writes to one node at a fixed pace until the fleet stops.
func keep(w *rig.Writer, i int) {
	select {
	case <-time.After(w.First):
	case <-w.Fleet.Stopped:
		return
	}
	tick := time.NewTicker(w.Every)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
		case <-w.Fleet.Stopped:
			return
		}
		r := rig.Write{Table: w.Table, Key: w.Key(len(w.Writes)), At: time.Since(w.Fleet.Began), Node: w.Fleet.Targets[i].Name}
		w.Send(i, &r)
		r.Took = time.Since(w.Fleet.Began) - r.At
		w.Writes = append(w.Writes, r)
	}
}

// timedRoll runs `tidal roll` under writers.
func timedRoll(t *testing.T, c *rig.Cluster, f *rig.Fleet, args ...string) rig.Rolled {
	t.Helper()
	began := time.Since(f.Began)
	out := c.Roll(t, args...)
	out.Began, out.Ended = began, time.Since(f.Began)
	return out
}

// begin starts `tidal roll` and returns once it printed a line that holds text.
func begin(t *testing.T, c *rig.Cluster, text string, args ...string) *exec.Cmd {
	t.Helper()
	cmd := c.RollCmd(t, args...)
	follow(t, c, cmd, text)
	return cmd
}

// follow starts a command and returns once it printed a line that holds text.
func follow(t *testing.T, c *rig.Cluster, cmd *exec.Cmd, text string) {
	t.Helper()
	path := filepath.Join(c.Dir, "roll.out")
	out, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stdout, cmd.Stderr = out, out
	err = cmd.Start()
	_ = out.Close() // the child has its own descriptor
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	rig.Eventually(t, rig.Patience, func() error {
		b, err := os.ReadFile(path)
		if err == nil && !bytes.Contains(b, []byte(text)) {
			err = fmt.Errorf("%q was not printed:\n%s", text, b)
		}
		return err
	})
}

// ended waits for a command that follow started, and returns its exit code and what it
// printed.
func ended(t *testing.T, c *rig.Cluster, cmd *exec.Cmd) (code int, out string) {
	t.Helper()
	_ = cmd.Wait() // the state is read from cmd.ProcessState
	b, err := os.ReadFile(filepath.Join(c.Dir, "roll.out"))
	if err != nil {
		t.Fatal(err)
	}
	return cmd.ProcessState.ExitCode(), string(b)
}

// A second operator is refused with the name of the lock's holder. When the first is
// killed, the drained node takes its tables back and another operator can resume. An operator that was
// suspended meanwhile is locked out.
func TestRollAdmitsOneOperatorAtATime(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	tables := c.CreateTables(t, rig.FleetTables)
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 50})
	for _, s := range roll.States() {
		cmd := begin(t, c, `"state":"`+string(s)+`"`, "--yes", "--settle", "1s", "-o", "json")
		if out := c.Roll(t, "--yes"); out.Code != 9 || !strings.Contains(out.String(), "roll-locked") {
			t.Errorf("in %s, a second roll ended with %d\n%s", s, out.Code, out)
		}
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
		if out := c.Roll(t, "resume"); out.Code != 9 {
			t.Errorf("in %s, resume at once ended with %d\n%s", s, out.Code, out)
		}
		rig.Pause(api.RollSilence + 2*time.Second)
		if out := c.Roll(t, "status"); out.Code != 0 || !strings.Contains(out.String(), "operator silent for") || !strings.Contains(out.String(), "`tidal roll resume` continues the roll") {
			t.Errorf("in %s, of an operator that is gone, status says\n%s", s, out)
		}
		if out := c.Roll(t, "resume", "-o", "json"); out.Code != 0 || out.Report.Refused != 0 {
			t.Fatalf("in %s, resume ended with %d\n%s", s, out.Code, out)
		}
		c.Healthy(t, rig.Patience)
	}
	// A suspended operator does not block the others.
	cmd := begin(t, c, `"state":"drain"`, "--yes", "--settle", "1s", "-o", "json")
	if err := cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	rig.Pause(35 * time.Second)
	for i := range c.Nodes {
		if c.Local(t, i).Draining {
			t.Errorf("%s still drains for an operator that sleeps", c.Nodes[i].ID)
		}
	}
	rig.Pause(25 * time.Second)
	var held api.Roll
	if out := c.Roll(t, "status", "-o", "json"); out.Code != 0 || json.Unmarshal(out.Stdout, &held) != nil {
		t.Fatalf("status ended with %d\n%s", out.Code, out)
	}
	done := make(chan rig.Rolled, 1)
	go func() { done <- c.Roll(t, "resume", "-o", "json") }()
	rig.Pause(time.Second)
	for _, order := range []string{"drain", "restart"} { // as the suspended operator would send them
		body := fmt.Sprintf(`{"roll":%d,"epoch":%d,"by":%q}`, held.ID, held.Epoch, held.By)
		if a := c.Must(t, 0, http.MethodPost, "/v1/nodes/n1/"+order, body, nil); !strings.Contains(string(a.Body), string(api.CodeStaleEpoch)) {
			t.Errorf("ordered to %s under a stale epoch, n1 answers %s", order, a)
		}
	}
	if err := cmd.Process.Signal(syscall.SIGCONT); err != nil {
		t.Fatal(err)
	}
	if err := cmd.Wait(); cmd.ProcessState.ExitCode() != 9 {
		t.Errorf("the operator that slept ended with %v", err)
	}
	if out := <-done; out.Code != 0 || out.Report.Refused != 0 {
		t.Errorf("resume ended with %d\n%s", out.Code, out)
	}
	lasted := time.Since(f.Began)
	f.Stop()
	if r := rig.Summarise(f.Writes(), lasted); r.Refused > 0 {
		t.Errorf("%s", r)
	}
}

// A node that does not return pauses the roll before it touches another. A quorum at risk
// blocks the roll and is named. A saved plan is refused after the cluster has changed.
func TestRollPausesBeforeItRisksAQuorum(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	tables := c.CreateTables(t, rig.FleetTables)
	plan := filepath.Join(c.Dir, "plan.json")
	if out := c.Roll(t, "--dry-run", "--out", plan); out.Code != 0 {
		t.Fatalf("plan ended with %d\n%s", out.Code, out)
	}
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 50})
	// The configuration of n1 passes the check and then disappears, so n1 exits at its restart.
	cmd := begin(t, c, `"state":"stop"`, "--yes", "--only", "n1", "--stall", "5s", "--settle", "0s", "-o", "json")
	rig.Eventually(t, rig.Patience, func() error {
		if c.Nodes[0].Running() {
			c.Nodes[0].Kill()
		}
		return nil
	})
	if code, out := ended(t, c, cmd); code != 8 {
		t.Errorf("a node that does not come back: exit %d\n%s", code, out)
	}
	for _, i := range []int{1, 2} {
		if c.Local(t, i).Incarnation.Start != 1 {
			t.Errorf("%s was touched", c.Nodes[i].ID)
		}
	}
	if out := c.Roll(t, "status"); !strings.Contains(out.String(), "paused") || !strings.Contains(out.String(), "n1") {
		t.Errorf("status: %s", out)
	}
	if out := c.Roll(t, "--dry-run"); out.Code != 7 || !strings.Contains(out.String(), "table t0 would keep 1 of 3") {
		t.Errorf("with n1 down, a plan ended with %d\n%s", out.Code, out)
	}
	c.Nodes[0].Start(t, "")
	c.Healthy(t, rig.Patience)
	if out := c.Roll(t, "resume", "-o", "json"); out.Code != 0 {
		t.Errorf("resume ended with %d\n%s", out.Code, out)
	}
	if out := c.Roll(t, "--yes", "--plan", plan); out.Code != 7 || !strings.Contains(out.String(), "node n1 has the boot id n1.") {
		t.Errorf("the plan of a world that has changed: exit %d\n%s", out.Code, out)
	}
	lasted := time.Since(f.Began)
	f.Stop()
	t.Logf("%s", rig.Summarise(f.Writes(), lasted))
	wrong, _ := rig.ReadBack(c.Targets(), append(f.Writes(), f.Unsent(tables)...), rig.FollowerLag)
	rig.ShowList(t, "read back", wrong)
}

// This test rolls by a command that ends the process, with a supervisor that
// starts it again, under clients behind a load balancer.
func TestRollByCommandRefusesNothing(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	c := rig.NewCluster(t, rig.Options{})
	c.StartAll(t)
	tables := c.CreateTables(t, rig.FleetTables)
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 50})
	ended, over := make(chan struct{}), make(chan struct{})
	go func() { // the supervisor
		defer close(over)
		for i := 0; ; i = (i + 1) % len(c.Nodes) {
			select {
			case <-ended:
				return
			case <-time.After(20 * time.Millisecond):
			}
			if !c.Nodes[i].Running() {
				c.Nodes[i].Start(t, "")
			}
		}
	}()
	command := "kill -TERM $(cat " + filepath.Join(c.Dir, "{node}", "LOCK.tidal") + ")"
	out := c.Roll(t, "--yes", "--driver", "exec", "--command", command, "--settle", "300ms", "-o", "json")
	close(ended)
	<-over
	lasted := time.Since(f.Began)
	f.Stop()
	r := rig.Summarise(f.Writes(), lasted)
	t.Logf("%s", r)
	if out.Code != 0 || out.Report.Refused != 0 || r.Refused > 0 {
		t.Errorf("exit %d\n%s", out.Code, out)
	}
	for i := range c.Nodes {
		if s := c.Local(t, i).Incarnation.Start; s != 2 {
			t.Errorf("%s was started %d times", c.Nodes[i].ID, s)
		}
	}
}
