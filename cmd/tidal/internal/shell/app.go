package shell

import (
	"context"
	"fmt"
	"io"
	"net"
	"os"
	"os/user"

	"tidal/node/api"
)

// Claimant identifies this process in claims and rolls, as USER@HOST[PID].
func Claimant() string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	if name := userName(); name != "" {
		host = name + "@" + host
	}
	return fmt.Sprintf("%s[%d]", host, os.Getpid())
}

// userName returns the name of the person who runs the command, or "".
func userName() string {
	if name := os.Getenv("SUDO_USER"); name != "" {
		return name
	}
	if u, err := user.Current(); err == nil {
		return u.Username
	}
	return os.Getenv("USER")
}

// App is the commands' access to the process: its streams, environment and release.
type App struct {
	Stdin   io.Reader
	Stdout  io.Writer // data
	Stderr  io.Writer // messages
	Env     func(string) (string, bool)
	Version string                     // of this binary
	Levels  func() (api.Levels, error) // feature levels of this binary
	Dial    DialFunc                   // connects to a node; nil: by TCP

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

// DialFunc opens a connection, as net.Dialer.DialContext does.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)
