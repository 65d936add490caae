package crashes

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/api"
)

const fileVersion = 1

// record is the content of the file.
type record struct {
	Version int    `json:"version"`
	Start   uint64 `json:"start"` // the start counter of the run that wrote the file
	// Crashes has the time of each start after a crash. A crash cannot record its own time.
	Crashes []time.Time `json:"crashes"`
}

// History holds the crashes that preceded this run. It is safe for concurrent use.
type History struct {
	path   string
	record record
}

// Load returns the history of the run with the given start counter. The count only feeds reports,
// so a file that cannot be read counts as missing.
func Load(dir string, start uint64, now time.Time) *History {
	h := &History{path: filepath.Join(dir, "RUNNING"), record: record{Version: fileVersion, Start: start}}
	var previous record
	content, err := os.ReadFile(h.path)
	if err != nil || json.Unmarshal(content, &previous) != nil {
		return h
	}
	// A run in between may have failed to write the file.
	if previous.Version == fileVersion && previous.Start+1 == start {
		h.record.Crashes = append(recent(previous.Crashes, now), now)
	}
	return h
}

// Recent returns the number of crashes within api.CrashWindow.
func (h *History) Recent(now time.Time) int { return len(recent(h.record.Crashes, now)) }

// recent also drops times far in the future, which a corrected clock leaves behind.
func recent(crashes []time.Time, now time.Time) []time.Time {
	return slices.DeleteFunc(slices.Clone(crashes), func(at time.Time) bool { return now.Sub(at).Abs() > api.CrashWindow })
}

// MarkRunning makes the end of this run count as a crash. It does not sync, because clients wait for
// the start in a restart in place. So a power cut within seconds of the start may go uncounted.
func (h *History) MarkRunning() error {
	content, err := json.Marshal(h.record)
	if err != nil {
		return err
	}
	return os.WriteFile(h.path, content, 0o600) //nolint:forbidigo // the file is no part of the stored state
}

// MarkStopped records that this run ends because it was asked to.
func (h *History) MarkStopped() error {
	if err := os.Remove(h.path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
