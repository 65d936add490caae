package site

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/roll/checks"
	"tidal/roll/plans"
)

// UnitFile returns the file of a service's unit, which DescribeUnits writes.
func (c *Machines) UnitFile(s *foreign.Service) string { return filepath.Join(c.Dir, s.ID+".service") }

// DescribeUnits gives each service a unit with a file of variables, and lets the stand-in for systemctl describe it. The
// running processes have read neither.
func (c *Machines) DescribeUnits(t *testing.T) {
	t.Helper()
	for _, s := range c.All {
		s.EnvironmentFile = filepath.Join(c.Dir, s.ID+".env")
		foreign.WriteFile(t, s.EnvironmentFile, "", 0o644)

		command := `"` + strings.Join(s.Argv, `" "`) + `"`
		foreign.WriteFile(t, c.UnitFile(s), "[Service]\nEnvironmentFile="+s.EnvironmentFile+"\nExecStart="+command+"\n", 0o644)
	}
	c.describesUnits.Store(true)
}

// describeUnit answers the question about the inputs of a unit, and reports whether the command was that.
func (c *Machines) describeUnit(w io.Writer, s *foreign.Service, command string) bool {
	unit, isQuestion := strings.CutPrefix(command, "show --property=Id,LoadState,MainPID,NeedDaemonReload,FragmentPath,DropInPaths,EnvironmentFiles -- ")
	switch {
	case !isQuestion:
	case unit == c.unit:
		fmt.Fprintf(w, "LoadState=loaded\nMainPID=%d\nFragmentPath=%s\nEnvironmentFiles=%s (ignore_errors=no)\n", s.PID(), c.UnitFile(s), s.EnvironmentFile)
	case unit == "pgbouncer" && s.Pooler != nil:
		fmt.Fprintf(w, "LoadState=loaded\nMainPID=%d\n", s.Pooler.PID())
	default:
		fmt.Fprintln(w, "LoadState=not-found\nMainPID=0")
	}
	return isQuestion
}

// Edit is a line that is added to a file of each node.
type Edit struct {
	File func(s *foreign.Service) string
	Line string
	// Name is what a refusal must name.
	Name string
}

// apply makes the edit, and returns the function that takes it back.
func (e Edit) apply(t *testing.T, c *Cluster) (undo func()) {
	t.Helper()
	former := map[string]string{}
	for _, s := range c.All {
		former[e.File(s)] = foreign.ReadFile(t, e.File(s))
		foreign.WriteFile(t, e.File(s), former[e.File(s)]+"\n"+e.Line+"\n", 0o644)
	}

	return func() {
		for file, text := range former {
			foreign.WriteFile(t, file, text, 0o644)
		}
	}
}

// CheckChanges rolls a healthy, busy cluster while a tool rewrites its files, and then makes an intended edit. Beside each of
// the forgotten edits, the command for the intended one must stop no node. DescribeUnits must have been called.
func (c *Cluster) CheckChanges(t *testing.T, profile string, intended Edit, forgotten ...Edit) {
	t.Helper()
	c.ShareSSHConnections(t)
	c.PrintFile(t, rig.Binary(t), profile)
	c.AwaitPlan(t)

	stopRewriting := c.rewriteFiles(t, append([]Edit{intended}, forgotten...))
	c.UnderLoad(t, func() {
		for range tier.Pick(t, 1, 1, 10) {
			c.Roll(t, "--settle", "1s")
		}
	})
	c.ExpectNothingPending(t)
	stopRewriting()

	intended.apply(t, c)
	flag := "--change " + intended.Name
	if code, out, talk := c.Tidal(t, "status"); code != 0 || !strings.Contains(string(out)+string(talk), flag+"`") {
		t.Fatalf("status beside an edit: exit %d\n%s%s", code, out, talk)
	}
	c.expectRefusal(t, "tidal roll --yes "+flag+"\n")
	c.expectRefusalWithoutMemory(t, intended.Name)
	c.expectRefusal(t, "what no node has: misspelt", "--change", intended.Name, "--change", "misspelt")

	for _, edit := range forgotten {
		undo := edit.apply(t, c)
		c.expectRefusal(t, edit.Name+"\n", "--change", intended.Name)
		undo()
	}
}

// ReaderOfPage returns an operator who follows the manual on this cluster. changes is as in foreign.PageReader.
func (c *Cluster) ReaderOfPage(t *testing.T, changes ...string) foreign.PageReader {
	t.Helper()
	return foreign.PageReader{T: t, Docs: "../../../../../docs", Environment: c.Environment(t), Changes: changes}
}

// rewriteFiles writes the same content to the units and to the files of some edits, again and again.
func (c *Cluster) rewriteFiles(t *testing.T, edits []Edit) (stop func()) {
	t.Helper()
	contents := map[string]string{}
	for _, s := range c.All {
		contents[c.UnitFile(s)] = foreign.ReadFile(t, c.UnitFile(s))
		for _, edit := range edits {
			contents[edit.File(s)] = foreign.ReadFile(t, edit.File(s))
		}
	}

	stopped := make(chan struct{})
	var rewriting sync.WaitGroup
	rewriting.Go(func() {
		for {
			for path, text := range contents {
				// The file is not emptied first, because a server that starts at that moment would fail.
				if file, err := os.OpenFile(path, os.O_WRONLY, 0); err == nil {
					_, _ = file.WriteString(text) // A failure leaves the same content.
					_ = file.Close()
				}
			}
			select {
			case <-stopped:
				return
			case <-time.After(500 * time.Millisecond):
			}
		}
	})

	stop = sync.OnceFunc(func() {
		close(stopped)
		rewriting.Wait()
	})
	t.Cleanup(stop)
	return stop
}

// ExpectNothingPending requires a plan that knows of no pending change.
func (c *Cluster) ExpectNothingPending(t *testing.T) {
	t.Helper()
	var plan plans.Plan
	if err := json.Unmarshal(c.AwaitSuccess(t, rig.Binary(t), "roll", "--dry-run", "-o", "json"), &plan); err != nil {
		t.Fatal(err)
	}

	isPassed := func(check checks.Check) bool { return check.Name == checks.Changes && check.Level == checks.OK }
	if len(plan.Pending) > 0 || !slices.ContainsFunc(plan.Checks, isPassed) {
		t.Fatalf("pending: %+v\nchecks: %+v", plan.Pending, plan.Checks)
	}
}

func (c *Cluster) expectRefusal(t *testing.T, want string, flags ...string) {
	t.Helper()
	starts := c.Starts()
	code, out, talk := c.Tidal(t, append([]string{"roll", "--yes"}, flags...)...)
	if code != 7 || !strings.Contains(string(talk), want) || !slices.Equal(c.Starts(), starts) {
		t.Fatalf("roll %q: exit %d, want 7 with %q and no restart\n%s%s", flags, code, want, out, talk)
	}
	t.Logf("%s", talk)
}

// expectRefusalWithoutMemory plays an operator who has never looked at the cluster, so that only the system's word counts.
func (c *Cluster) expectRefusalWithoutMemory(t *testing.T, name string) {
	t.Helper()
	memory := filepath.Join(c.Dir, "config.toml.inputs")
	if err := os.Rename(memory, memory+".aside"); err != nil {
		t.Fatal(err)
	}

	c.expectRefusal(t, "tidal roll --yes --change "+name+"\n")

	if err := errors.Join(os.RemoveAll(memory), os.Rename(memory+".aside", memory)); err != nil {
		t.Fatal(err)
	}
}
