package healthy

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// Switchovers describes a cluster for Check. Its functions use the system's own tools.
type Switchovers struct {
	*foreign.Services

	// Flags describe the cluster to `tidal context add`.
	Flags []string
	// Leader returns the node that leads what Write writes to. Successor returns one that could take over from it.
	Leader    func() *foreign.Service
	Successor func(leader *foreign.Service) *foreign.Service
	// Write makes one write, and Count returns how many the cluster has.
	Write func() error
	Count func() (int, error)
	// Break returns a shell command that breaks a node which has just taken over. Mend takes that back.
	Break func(node *foreign.Service) string
	Mend  func(node *foreign.Service)
}

// Check switches over to chosen nodes, kills tidal on the way, and hands over to a node that breaks. No node may restart,
// and no acknowledged write may be lost.
func (s *Switchovers) Check(t *testing.T) {
	t.Helper()

	add := append([]string{"context", "add", "prod", "--command", "false"}, s.Flags...)
	for _, node := range s.All {
		add = append(add, "--node", node.ID+"="+node.Host)
	}
	s.run(t, foreign.ExitOfDoneRoll, add...)
	acknowledged := s.startWriter(t)

	s.checkChosenNodesTakeOver(t)
	for _, hook := range []string{"--hook-before-handover", "--hook-after-handover"} {
		s.checkKilledSwitchoverResumes(t, hook)
	}
	s.checkBrokenSuccessorIsTakenBack(t)

	wanted := int(acknowledged.Load())
	if stored, err := s.Count(); err != nil || wanted == 0 || stored < wanted {
		t.Errorf("the cluster has %d of %d acknowledged writes: %v", stored, wanted, err)
	}
	for _, node := range s.All {
		if node.Starts() != 1 || node.PID() == 0 {
			t.Errorf("node %s has not kept its process", node.ID)
		}
	}
}

func (s *Switchovers) startWriter(t *testing.T) (acknowledged *atomic.Int64) {
	t.Helper()

	acknowledged = new(atomic.Int64)
	var writing sync.WaitGroup
	t.Cleanup(writing.Wait)
	writing.Go(func() {
		for ticks := time.Tick(200 * time.Millisecond); t.Context().Err() == nil; <-ticks {
			if s.Write() == nil {
				acknowledged.Add(1)
			}
		}
	})
	return acknowledged
}

func (s *Switchovers) run(t *testing.T, exitCode int, args ...string) string {
	t.Helper()

	output, err := runTidal(t, s.Services, args...)
	exit, hasFailed := errors.AsType[*exec.ExitError](err)
	if (err == nil && exitCode != 0) || (err != nil && (!hasFailed || exit.ExitCode() != exitCode)) {
		t.Fatalf("tidal %q should exit with %d: %v\n%s", args, exitCode, err, output)
	}
	return output
}

// prepare waits until a switchover would begin, and returns its nodes and its command line. A busy machine fails attempts
// of the canary, so those are not limited.
func (s *Switchovers) prepare(t *testing.T) (former, successor *foreign.Service, args []string) {
	t.Helper()

	rig.Eventually(t, Patience, func() error {
		former = s.Leader()
		if former == nil {
			return errors.New("no node leads")
		}
		successor = s.Successor(former)
		if successor == nil {
			return errors.New("no node follows the leader")
		}
		_, err := runTidal(t, s.Services, "switchover", "--to", successor.ID, "--dry-run")
		return err
	})

	s.requireLeader(t, former)
	return former, successor, []string{"switchover", "--yes", "--max-refusals=1000", "--to", successor.ID}
}

func (s *Switchovers) requireLeader(t *testing.T, wanted *foreign.Service) {
	t.Helper()

	if s.Leader() != wanted {
		t.Fatalf("node %s is not the only leader", wanted.ID)
	}
}

// switchoverReport has the fields of a report that concern a switchover.
type switchoverReport struct {
	Event           string `json:"event"`
	Why             string `json:"why"`
	Leader          string `json:"leader"`
	FailedSuccessor string `json:"failed_successor"`
}

func reportIn(output string) switchoverReport {
	for line := range strings.Lines(output) {
		var report switchoverReport
		if json.Unmarshal([]byte(line), &report) == nil && report.Event == "report" {
			return report
		}
	}
	return switchoverReport{}
}

func (s *Switchovers) checkChosenNodesTakeOver(t *testing.T) {
	t.Helper()

	_, successor, args := s.prepare(t)
	output := s.run(t, foreign.ExitOfDoneRoll, append(args, "-o", "json")...)
	s.requireLeader(t, successor)
	if reportIn(output).Leader != successor.ID || harness.FirstWarning(output) != "" {
		t.Errorf("the switchover to %s has printed:\n%s", successor.ID, output)
	}

	output = s.run(t, foreign.ExitOfDoneRoll, args...)
	if !strings.Contains(output, "leads already") {
		t.Errorf("its repetition has printed:\n%s", output)
	}

	former, _, _ := s.prepare(t)
	t.Log(s.run(t, foreign.ExitOfDoneRoll, "switchover", "--yes", "--max-refusals=1000", "--from", former.ID))
	if s.Leader() == former {
		t.Errorf("node %s still leads after a switchover from it", former.ID)
	}
}

func (s *Switchovers) checkKilledSwitchoverResumes(t *testing.T, hookFlag string) {
	t.Helper()
	_, successor, args := s.prepare(t)

	// The hook waits only in its first call, until the test removes its file.
	reached := filepath.Join(t.TempDir(), "reached")
	hook := fmt.Sprintf("[ -e %[1]s.once ] || { touch %[1]s.once %[1]s; while [ -e %[1]s ]; do sleep 0.1; done; }", reached)

	command := exec.CommandContext(t.Context(), rig.Binary(t), append(args, hookFlag, hook)...)
	command.Env = append(harness.Environment(), "TIDAL_CONFIG="+filepath.Join(s.Dir, "config.toml"))
	killed, err := harness.Start(command, reached+".log")
	if err != nil {
		t.Fatal(err)
	}
	defer killed.Kill()

	rig.Eventually(t, Patience, func() error {
		_, statErr := os.Stat(reached)
		return statErr
	})
	killed.Kill()
	if err = os.Remove(reached); err != nil {
		t.Fatal(err)
	}

	if s.Leader() == nil {
		t.Fatalf("a kill in %s has left no single leader", hookFlag)
	}
	s.run(t, foreign.ExitOfDoneRoll, "roll", "resume", "--force")
	s.requireLeader(t, successor)
}

func (s *Switchovers) checkBrokenSuccessorIsTakenBack(t *testing.T) {
	t.Helper()
	former, successor, args := s.prepare(t)
	defer s.Mend(successor)

	hook := fmt.Sprintf(`[ "$TIDAL_SUCCESSOR" != %s ] || %s`, successor.ID, s.Break(successor))
	output := s.run(t, foreign.ExitOfPausedRoll, slices.Concat(args, []string{"--hook-after-handover", hook, "-o", "json"})...)

	report := reportIn(output)
	t.Log(report.Why)
	if report.FailedSuccessor != successor.ID || !strings.Contains(report.Why, "returned the leadership to "+former.ID) {
		t.Fatalf("the switchover to the broken node %s has printed:\n%s", successor.ID, output)
	}

	s.requireLeader(t, former)
	rig.Eventually(t, Patience, s.Write)
	s.run(t, foreign.ExitOfDoneRoll, "roll", "abort")
}

// ReaderOfPage returns an operator who types the manual's switchover of the cluster pg to the node b, for this cluster.
func (s *Switchovers) ReaderOfPage(t *testing.T) foreign.PageReader {
	t.Helper()

	_, successor, _ := s.prepare(t)
	return foreign.PageReader{
		T:           t,
		Docs:        "../../../../../docs",
		Environment: append(harness.Environment(), "TIDAL_CONFIG="+filepath.Join(s.Dir, "config.toml")),
		Changes:     []string{"--cluster pg --to b", "--cluster prod --to " + successor.ID, "--yes", "--yes --max-refusals 1000"},
	}
}

// OnlyNode returns the single node for which leads is true, or nil.
func OnlyNode(nodes []*foreign.Service, leads func(*foreign.Service) bool) *foreign.Service {
	leaders := slices.DeleteFunc(slices.Clone(nodes), func(node *foreign.Service) bool { return !leads(node) })
	if len(leaders) != 1 {
		return nil
	}
	return leaders[0]
}

// NextNode returns a Switchovers.Successor for a cluster in which each node can take over.
func NextNode(nodes []*foreign.Service) func(*foreign.Service) *foreign.Service {
	return func(leader *foreign.Service) *foreign.Service {
		return nodes[(slices.Index(nodes, leader)+1)%len(nodes)]
	}
}
