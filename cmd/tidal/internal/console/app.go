package console

import (
	"io"

	"tidal/node/api"
	"tidal/roll/contexts"
)

// App is the commands' access to the process: its streams, environment and release.
type App struct {
	Stdin   io.Reader
	Stdout  io.Writer // data
	Stderr  io.Writer // messages
	Env     func(string) (string, bool)
	Version string                     // of this binary
	Levels  func() (api.Levels, error) // feature levels of this binary
	Dial    contexts.DialFunc          // connects to a node; nil: by TCP

	// OwnProgram is the path by which this process starts itself again. It is empty in a test that is not tidal.
	OwnProgram string
	// Arguments are those of the command line.
	Arguments []string

	// Completer may be nil.
	Completer Completer

	// These are the widths to which output is fitted, or 0 for no limit. FitToTerminal sets them.
	stdoutWidth int
	stderrWidth int
}
