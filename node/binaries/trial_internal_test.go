package binaries

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/files"
	"tidal/node/rules/trial"
)

// A trial starts the running binary as its guard. Here that is the test binary, which must not run
// the tests once more.
func TestMain(m *testing.M) {
	if !IsGuard(os.LookupEnv) {
		m.Run()
	}
}

// beginTrial prepares the next start of node a, with a binary on trial.
func beginTrial(t *testing.T, store *Store, binary string) (*Trials, error) {
	t.Helper()
	trials := NewTrials(store, "a", "data", nil)
	err := trials.Begin(trial.Terms{Roll: 7, SHA256: sumOf(binary), Patience: time.Hour})
	if trials.next != nil {
		t.Cleanup(trials.next.dismiss)
	}
	return trials, err
}

// failureAtNextStart returns the reason for a failed trial that the next start of node a would report, or "".
func failureAtNextStart(store *Store) string {
	if failed := NewTrials(store, "a", "data", nil).NoteFailure(); failed != nil {
		return failed.Why
	}
	return ""
}

func TestOldBinaryStaysInstalledUntilTheTrialIsConfirmed(t *testing.T) {
	store := storeBeforeUpgrade(t)
	trials, err := beginTrial(t, store, newScript)
	mustSucceed(t, err)
	wantFile(t, trials.NextProgram(), newScript)
	wantFile(t, store.path, oldScript)

	mustSucceed(t, trials.InstallNow(sumOf(newScript)))
	mustSucceed(t, trials.End())
	wantFile(t, store.path, newScript)
	wantFile(t, store.previous(), oldScript)
	if why := failureAtNextStart(store); why != "" {
		t.Errorf("the next start takes the confirmed trial for a failed one: %s", why)
	}
}

func TestRollbackDuringATrialInstallsItsTargetAndNotTheBinaryOnTrial(t *testing.T) {
	olderScript := script("0.9", 0)
	store := storeBeforeUpgrade(t)
	mustSucceed(t, os.WriteFile(store.previous(), []byte(olderScript), 0o755))
	trials, err := beginTrial(t, store, newScript)
	mustSucceed(t, err)

	mustSucceed(t, trials.InstallNow(sumOf(olderScript)))
	wantFile(t, store.path, olderScript)
}

// Another node that shares the path may have installed the binary already.
func TestInstalledBinaryGetsNoTrial(t *testing.T) {
	store := storeBeforeUpgrade(t)
	trials, err := beginTrial(t, store, oldScript)
	mustSucceed(t, err)

	if next := trials.NextProgram(); next != store.path {
		t.Errorf("the next start runs %s, although a crash would only start the same binary again", next)
	}
}

func TestNodeKeepsItsInstalledBinaryIfATrialCannotBePrepared(t *testing.T) {
	store := storeBeforeUpgrade(t)
	trials, err := beginTrial(t, store, "a binary that was never sent")

	if err == nil || trials.NextProgram() != store.path {
		t.Errorf("the next start runs %s, and the error is %v", trials.NextProgram(), err)
	}
}

// Without the lock, a node could keep the new binary of another one as the previous binary.
func TestBinaryIsNotInstalledWhileAnotherNodeInstallsAtTheSamePath(t *testing.T) {
	store := storeBeforeUpgrade(t)
	folder, err := os.Open(filepath.Dir(store.path))
	mustSucceed(t, err)
	defer files.Unlock(folder)
	mustSucceed(t, files.TryLock(folder))

	synctest.Test(t, func(t *testing.T) {
		err = NewTrials(store, "a", "data", nil).InstallNow(sumOf(newScript))
		if !errors.Is(err, files.ErrLocked) {
			t.Errorf("got %v, want an error about the lock", err)
		}
	})
	wantFile(t, store.path, oldScript)
}

func TestStartOnTrialKeepsTheFilesOfItsTrial(t *testing.T) {
	store := storeBeforeUpgrade(t)
	oldProcess, err := beginTrial(t, store, newScript)
	mustSucceed(t, err)

	newProcess := NewTrials(store, "a", "data", &Running{handover: oldProcess.next.handover})
	if failed := newProcess.NoteFailure(); failed != nil {
		t.Errorf("the running trial is reported as failed: %+v", failed)
	}
	mustSucceed(t, newProcess.ForgetFailure())

	wantFile(t, newProcess.binary(), newScript)
	if failureAtNextStart(store) == "" {
		t.Error("a crash of the trial would not be reported")
	}
}

func TestGuardActsOnlyAfterSilence(t *testing.T) {
	const patience = 10 * time.Second
	for _, hangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			reports, node := io.Pipe()
			defer node.Close()
			go func() {
				<-time.After(time.Minute) // the old incarnation is still closing
				for range 10 {
					node.Write([]byte{'.'})
					<-time.After(patience - time.Second)
				}
				if !hangs {
					node.Close()
				}
			}()
			began := time.Now()
			acts := awaitSilence(reports, patience)
			if took := time.Since(began); acts != hangs || took < 150*time.Second || took > 151*time.Second {
				t.Errorf("the node hangs: %t; the guard acts: %t, after %v", hangs, acts, took)
			}
		})
	}
}

func FuzzExcerptIsShortAndHasTheCauseOfACrash(f *testing.F) {
	f.Add("")
	f.Add(strings.Repeat("\tmain.go:1\n", 100))
	f.Add(strings.Repeat("ä", 1000))
	f.Fuzz(func(t *testing.T, stack string) {
		lines := excerpt(strings.Repeat("level=INFO\n", 50) + "panic: a defect\n" + stack)
		tooLong := slices.ContainsFunc(lines, func(line string) bool { return len(line) > 2*excerptLineBytes })
		if len(lines) > excerptLines || tooLong || !slices.Contains(lines, "panic: a defect") {
			t.Errorf("got %q", lines)
		}
	})
}
