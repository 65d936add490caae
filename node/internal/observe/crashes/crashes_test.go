package crashes_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/observe/crashes"
)

func TestCrashesCountUntilAGracefulStopOrTheEndOfTheWindow(t *testing.T) {
	for runs, want := range map[string]int{
		"":                        0,
		"stop stop":               0,
		"crash":                   1,
		"crash crash crash":       3,
		"crash crash stop":        0,
		"crash stop crash":        1,
		"crash crash late-crash":  1,
		"crash crash old-release": 0,
		"crash damage":            0,
	} {
		dir := t.TempDir()
		now := time.Unix(1e9, 0)
		history := crashes.Load(dir, 1, now)
		for i, end := range strings.Fields(runs) {
			var err error
			switch end {
			case "crash":
				err = history.MarkRunning()
			case "late-crash":
				err = history.MarkRunning()
				now = now.Add(2 * api.CrashWindow)
			case "stop":
				err = errors.Join(history.MarkRunning(), history.MarkStopped())
			case "damage":
				err = os.WriteFile(filepath.Join(dir, "RUNNING"), []byte("{"), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
			history = crashes.Load(dir, uint64(i+2), now)
		}
		if got := history.Recent(now); got != want {
			t.Errorf("%q: %d crashes, want %d", runs, got, want)
		}
		if got := history.Recent(now.Add(2 * api.CrashWindow)); got != 0 {
			t.Errorf("%q: %d crashes remain after the window", runs, got)
		}
	}
}
