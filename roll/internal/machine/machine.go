package machine

import (
	"context"
	"errors"
	"time"

	"tidal/roll/remote"
)

// These are the beginnings of the commands that reach a machine. No placeholder is passed to the remote shell, and
// the argument "--" keeps ssh from taking a host name for an option.
const (
	sshAsUser = PresetLogin + " "
	sshAsRoot = PresetLogin + " sudo "
)

// PresetLogin begins a command on a machine, as the presets reach it.
const PresetLogin = "ssh " + remote.Unattended + " -- {host}"

var (
	errNoLogin = errors.New("tidal knows no ssh login to the nodes, because the recipe restarts them in a way of its own")
	errNoUnit  = errors.New("the recipe restarts no systemd unit")
)

// Shell runs commands for one node, on the operator's machine.
type Shell interface {
	// Fill replaces placeholders such as {host} with the node's values. It fails if those are not safe in a shell.
	Fill(command string) (line string, _ error)
	// Run runs a line as it is, and kills it after limit.
	Run(ctx context.Context, line string, limit time.Duration) Result
}

// Result says how a command has ended.
type Result struct {
	Stdout string
	// Err is nil if the command has succeeded. It wraps an *exec.ExitError if the command has ended by itself.
	Err error
	// FailureOutput has the stdout and the stderr of a command that has failed.
	FailureOutput string
	// FailureSummary describes that failure in one short line.
	FailureSummary string
}

// Machine is the machine of one node.
type Machine struct {
	shell Shell
	// asUser and asRoot begin a command on the machine. They are empty if tidal cannot log in.
	asUser, asRoot string
	// unit is the systemd unit of another system's node, or "".
	unit string
}

// New returns the machine that the commands of a shell reach. It does not contact the machine.
func New(shell Shell) Machine { return Machine{shell: shell, asUser: sshAsUser, asRoot: sshAsRoot} }

// OfRecipe is like New, for a node of another system. login begins a command on its machine, such as "{ssh}". unit is
// the node's systemd unit, and may be empty.
func OfRecipe(shell Shell, login, unit string) Machine {
	return Machine{shell: shell, asUser: login + " ", asRoot: login + " sudo -n ", unit: unit}
}

// WithoutLogin returns a machine that tidal cannot reach, so that each question fails with that reason.
func WithoutLogin() Machine { return Machine{} }

// fill completes a command that begins with asUser or asRoot.
func (m Machine) fill(command string) (string, error) {
	if m.shell == nil {
		return "", errNoLogin
	}
	return m.shell.Fill(command)
}

func (m Machine) checkHasUnit() error {
	switch {
	case m.shell == nil:
		return errNoLogin
	case m.unit == "":
		return errNoUnit
	}
	return nil
}
