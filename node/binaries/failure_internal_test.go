package binaries

import (
	"os"
	"path/filepath"
	"testing"
)

func TestFailedTrialIsReportedByOneStartAndKeepsItsLog(t *testing.T) {
	const crash = "panic: a defect\n"
	store := &Store{path: filepath.Join(t.TempDir(), "tidal")}
	firstStart := NewTrials(store, "a", "data", nil)
	if err := os.Mkdir(firstStart.folder, 0o700); err != nil {
		t.Fatal(err)
	}
	for name, content := range map[string]string{termsFile: `{"roll":7}`, logFile: crash} {
		path := filepath.Join(firstStart.folder, name)
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	failed := firstStart.NoteFailure()
	if failed == nil || failed.Roll != 7 {
		t.Fatalf("the first start reports %+v, want the trial of roll 7", failed)
	}
	if err := firstStart.ForgetFailure(); err != nil {
		t.Fatal(err)
	}

	secondStart := NewTrials(store, "a", "data", nil)
	if again := secondStart.NoteFailure(); again != nil {
		t.Errorf("the second start reports the trial again: %+v", again)
	}
	if log := secondStart.readEnd(logFile); log != crash {
		t.Errorf("the log of the trial is %q, want %q", log, crash)
	}
}
