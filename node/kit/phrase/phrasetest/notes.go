package phrasetest

import (
	"fmt"
	"io"
)

// Notes writes each note on a line of its own.
type Notes struct{ To io.Writer }

// Notef implements phrase.Notes.
func (n Notes) Notef(format string, args ...any) { _, _ = fmt.Fprintf(n.To, format+"\n", args...) }
