package console

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// ErrReported marks an error that a child process has already printed.
var ErrReported = errors.New("reported already")

// ReportError prints err and its hint to stderr.
func (a *App) ReportError(err error) {
	text := strings.TrimPrefix(err.Error(), "tidal ")
	text = strings.ReplaceAll(text, "tls: tls: ", "tls: ") //nolint:dupword // of client.ErrTLS, and of crypto/tls
	if e, ok := errors.AsType[*api.Error](err); ok && e.Hint != "" {
		// The hint has a line of its own.
		bare := *e
		bare.Hint = ""
		text = replaceLast(text, e.Error(), bare.Error())
	}
	if fault.CodeOf(err) == fault.Interrupted {
		text = strings.ReplaceAll(text, context.Canceled.Error(), "interrupted")
	}
	// A misplaced token ends up in the message about that argument.
	text = shorten(regexp.MustCompile(`tidal1_[\w-]+`).ReplaceAllString(text, "tidal1_…"))
	text = wrapMessage("tidal: "+a.cleanMessage(a.completeNote(text)), TerminalWidth(a.Stderr))
	// A hint often ends in a command, which could not be pasted if it had a line break.
	if hint := contexts.HintOf(err); hint != "" {
		text += "\nhint: " + a.cleanMessage(shorten(hint))
	}
	// A failed write to stderr cannot be reported.
	_, _ = fmt.Fprintln(a.Stderr, text)
}

// shorten takes the middle out of a message that quotes too much input.
func shorten(text string) string {
	const half = 8 << 10
	if len(text) <= 2*half {
		return text
	}
	return strings.ToValidUTF8(text[:half]+" … "+text[len(text)-half:], "")
}

// replaceLast replaces the last occurrence of old in s.
func replaceLast(s, old, with string) string {
	i := strings.LastIndex(s, old)
	if i < 0 {
		return s
	}
	return s[:i] + with + s[i+len(old):]
}
