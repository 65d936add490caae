package roll

import (
	"context"
	"os"
	"os/signal"
	"syscall"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/operate"
)

// OwnProgram returns a path of the running binary, or "" if there is none.
func OwnProgram() string {
	// On Linux, this path still leads to the same release after a patch has replaced the installed file.
	const running = "/proc/self/exe"
	if _, err := os.Stat(running); err == nil {
		return running
	}

	installed, _ := os.Executable() // It is empty after an error.
	return installed
}

// IsGuard reports whether a roll has started this process as the guard of a command.
func IsGuard(a *console.App) bool {
	_, isSet := a.Env(operate.GuardVariable)
	return isSet
}

// RunGuard is the main function of a guard. It returns the exit code of the command.
func RunGuard(ctx context.Context, a *console.App) int {
	// The output goes to the roll, whose death must not end this process.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	order, _ := a.Env(operate.GuardVariable)
	exitCode, err := operate.GuardCommand(ctx, order, a.Stdin, a.Stdout, a.Stderr)
	if err != nil {
		a.Notef("%v", err)
	}
	return exitCode
}
