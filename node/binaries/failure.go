package binaries

import (
	"cmp"
	"context"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/rules/trial"
)

// Limits of the excerpt of a failed trial's log.
const (
	excerptLines     = 20
	linesBeforeCrash = 5
	excerptLineBytes = 400
	readBytes        = 16 << 20 // from the end of the file; a dump of all goroutines can be long
)

// List implements node.Program.
func (t *Trials) List(ctx context.Context) (api.Programs, error) {
	list, err := t.Store.List(ctx)
	list.FailedTrial = t.failed
	return list, err
}

// NoteFailure looks for a trial that has ended with the previous process, and keeps the result
// for List. It is called once, at the start, and returns nil if there is no such trial.
func (t *Trials) NoteFailure() *api.FailedTrial {
	var terms trial.Terms
	if t.current.Load() != nil || json.Unmarshal([]byte(t.readEnd(termsFile)), &terms) != nil {
		return nil
	}
	t.failed = &api.FailedTrial{
		Roll:   terms.Roll,
		SHA256: terms.SHA256,
		Why:    cmp.Or(t.readEnd(verdictFile), "its process ended"),
		Log:    excerpt(t.readEnd(logFile)),
	}
	return t.failed
}

// ForgetFailure removes the files of a failed trial, except its log, so that later starts do not
// report it again. The node must hold its data directory: a second process that was started by
// mistake would otherwise remove the files of a running trial.
func (t *Trials) ForgetFailure() error {
	if t.failed == nil {
		return nil
	}
	if err := remove(t.binary()); err != nil {
		return err
	}
	return remove(filepath.Join(t.folder, termsFile))
}

// readEnd returns the end of a file of the trial, or "" if it cannot be read.
func (t *Trials) readEnd(name string) string {
	file, err := os.Open(filepath.Join(t.folder, name))
	if err != nil {
		return ""
	}
	defer file.Close()                       //nolint:errcheck // it is only read
	_, _ = file.Seek(-readBytes, io.SeekEnd) // it fails for a shorter file, which is read whole
	text, _ := io.ReadAll(io.LimitReader(file, readBytes))
	return string(text)
}

// excerpt returns the lines of a log that best explain its end. Those are the last lines, unless
// the Go runtime has reported a crash: its report has the cause at the top.
func excerpt(log string) []string {
	lines := strings.FieldsFunc(log, func(r rune) bool { return r == '\n' })
	first := max(len(lines)-excerptLines, 0)
	if crash := slices.IndexFunc(lines, beginsCrashReport); crash >= 0 {
		first = max(crash-linesBeforeCrash, 0)
	}
	shown := []string{}
	for _, line := range lines[first:min(first+excerptLines, len(lines))] {
		line = strings.ReplaceAll(line, "\t", "    ")                             // commands escape control characters
		shown = append(shown, strings.Clone(clip.Marked(line, excerptLineBytes))) // the clone frees the log
	}
	return shown
}

func beginsCrashReport(line string) bool {
	return slices.ContainsFunc([]string{"panic: ", "fatal error: ", "SIG", "goroutine "}, func(prefix string) bool {
		return strings.HasPrefix(line, prefix)
	})
}
