package logtail

import (
	"log/slog"
	"regexp"
	"strings"
	"sync"

	"tidal/node/kit/clip"
)

// Limits of a Tail. The longest lines are the dumps of goroutines after a stall.
const (
	maxLines     = 2000
	maxBytes     = 2 << 20
	maxLineBytes = 256 << 10
)

// Tail holds the last lines of a log. It is safe for concurrent use.
type Tail struct {
	quotedKey *regexp.Regexp // as errors name a row

	mu    sync.Mutex
	lines []string // the oldest first
	bytes int
}

// New returns an empty Tail.
func New() *Tail {
	return &Tail{quotedKey: regexp.MustCompile(`\b(row|key) "(?:[^"\\]|\\.)*"`)}
}

// Handler returns a handler that adds each record from the level info on.
func (t *Tail) Handler() slog.Handler {
	return slog.NewTextHandler(t, &slog.HandlerOptions{ReplaceAttr: t.hideKeys})
}

// hideKeys replaces the keys of rows that an error quotes.
func (t *Tail) hideKeys(_ []string, a slog.Attr) slog.Attr {
	if a.Key == "error" || a.Key == "panic" {
		return slog.String(a.Key, t.quotedKey.ReplaceAllString(a.Value.String(), `$1 "…"`))
	}
	return a
}

// Write adds one line, as a slog.TextHandler writes it.
func (t *Tail) Write(p []byte) (int, error) {
	line := string(p)
	if len(line) > maxLineBytes {
		line = clip.Marked(line, maxLineBytes) + "\n"
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lines = append(t.lines, line)
	t.bytes += len(line)
	for len(t.lines) > maxLines || t.bytes > maxBytes {
		t.bytes -= len(t.lines[0])
		t.lines[0] = ""
		t.lines = t.lines[1:]
	}
	return len(p), nil
}

// Text returns the lines.
func (t *Tail) Text() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Join(t.lines, "")
}
