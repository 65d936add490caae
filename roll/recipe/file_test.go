package recipe_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll/recipe"
)

func openJournal(t *testing.T, path string) *recipe.File {
	t.Helper()
	f, err := recipe.OpenFile(path)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return f
}

// The wait for a suspended process's lock times out, and the error names the file.
func TestWaitForHeldLockTimesOutAndNamesFile(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "rolls.json")
	f := openJournal(t, path)
	lock, err := os.Create(path + ".lock")
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()
	if err = syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		_, err := f.ChangeRoll(t.Context(), api.RollStart, 0, api.RollChange{By: "ann", Data: []byte(`{}`)})
		busy, ok := errors.AsType[*recipe.BusyError](err)
		if !ok || busy.Path != path+".lock" || !strings.Contains(err.Error(), path+".lock: another process has held it for 10s") || time.Since(began) != 10*time.Second {
			t.Errorf("after %s: %v", time.Since(began), err)
		}
	})
}

func TestRollIsSeenRunningThroughALinkToItsJournal(t *testing.T) {
	t.Parallel()
	path, link := filepath.Join(t.TempDir(), "rolls.json"), filepath.Join(t.TempDir(), "link.json")
	if err := os.Symlink(path, link); err != nil {
		t.Fatal(err)
	}
	if _, err := openJournal(t, link).ChangeRoll(t.Context(), api.RollStart, 0, api.RollChange{By: "ann", Data: []byte(`{}`)}); err != nil {
		t.Fatal(err)
	}
	if alive, who := openJournal(t, path).Holder(); !alive {
		t.Errorf("the roll's holder is gone: %s", who)
	}
}

// An unlock that was killed before it broke the holder's lock does not block
// the next roll.
func TestInterruptedUnlockDoesNotBlockNextRoll(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "rolls.json")
	start := api.RollChange{By: "ann", Data: []byte(`{}`)}
	first, second := openJournal(t, path), openJournal(t, path)
	r, err := first.ChangeRoll(t.Context(), api.RollStart, 0, start)
	if err != nil {
		t.Fatal(err)
	}
	kept := path + ".kept"
	if err = os.Link(path+".holder", kept); err != nil {
		t.Fatal(err)
	}
	if _, err = second.ChangeRoll(t.Context(), api.RollUnlock, r.ID, api.RollChange{By: "bob", Why: "it hangs"}); err != nil {
		t.Fatal(err)
	}
	if err = os.Rename(kept, path+".holder"); err != nil {
		t.Fatal(err)
	}
	if r, err = second.ChangeRoll(t.Context(), api.RollStart, 0, start); err != nil || r.ID != 2 {
		t.Fatalf("the next roll: %+v, %v", r, err)
	}
	if alive, _ := first.Holder(); alive {
		t.Error("the first one takes another's lock for its own")
	}
	first.Close()
	if alive, who := openJournal(t, path).Holder(); !alive {
		t.Errorf("the holder of the second roll is gone with the first: %s", who)
	}
}

// A new journal would forget which nodes an open roll has drained or stopped.
func TestJournalThatCannotBeReadIsNotOverwritten(t *testing.T) {
	t.Parallel()
	for problem, content := range map[string]string{
		"it is not a journal of rolls": `{"format": 1, "rolls": [{"id": 1, "sta`,
		"it has format 2":              `{"format": 2, "rolls": []}`,
	} {
		path := filepath.Join(t.TempDir(), "rolls.json")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		_, err := openJournal(t, path).ChangeRoll(t.Context(), api.RollStart, 0, api.RollChange{By: "ann", Data: []byte(`{}`)})
		if err == nil || !strings.Contains(err.Error(), problem) {
			t.Errorf("got %v, want %q", err, problem)
		}
		if now, _ := os.ReadFile(path); string(now) != content {
			t.Errorf("the journal has become %s", now)
		}
	}
}
