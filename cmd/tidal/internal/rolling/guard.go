package rolling

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// This file starts and runs the guard of a command, whose purpose roll/guard.go explains.

const (
	// guardName is the name that ps shows. It lacks "tidal", so that `pkill -f tidal` spares the guard.
	guardName = "roll-guard"
	// guardVariable holds the guard's order. Unlike arguments, variables are hidden from other users.
	guardVariable = "TIDAL_ROLL_GUARD"
)

// guardOrder is what a roll tells a guard.
type guardOrder struct {
	Argv    []string           `json:"argv"`
	Limit   time.Duration      `json:"limit"`
	RollPID int                `json:"roll_pid"`
	Locks   []*recipe.HeldLock `json:"locks"`
}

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

// heldLocks returns the lock that the session's roll holds in its cluster, if there is one.
func (w *Session) heldLocks() []*recipe.HeldLock {
	other, isOtherSystem := w.cluster.(genericCluster)
	if !isOtherSystem || other.HeldLock() == nil {
		return nil
	}
	return []*recipe.HeldLock{other.HeldLock()}
}

// withGuard returns a context whose commands keep up the given locks.
func (w *Session) withGuard(ctx context.Context, locks []*recipe.HeldLock) context.Context {
	if len(locks) == 0 || w.app.OwnProgram == "" {
		return ctx
	}

	return roll.WithGuard(ctx, func(command roll.Process) (roll.Process, error) {
		order, err := json.Marshal(guardOrder{Argv: command.Argv, Limit: command.Limit, RollPID: os.Getpid(), Locks: locks})

		guard := command
		guard.Program = w.app.OwnProgram
		guard.Argv = []string{guardName}
		guard.Env = slices.Concat(command.Env, []string{guardVariable + "=" + string(order)})
		return guard, err
	})
}

// IsGuard reports whether a roll has started this process as the guard of a command.
func IsGuard(a *console.App) bool {
	_, isSet := a.Env(guardVariable)
	return isSet
}

// RunGuard is the main function of a guard. It returns the exit code of the command.
func RunGuard(ctx context.Context, a *console.App) int {
	exitCode, err := guardCommand(ctx, a)
	if err != nil {
		a.Notef("%v", err)
	}
	return exitCode
}

func guardCommand(ctx context.Context, a *console.App) (exitCode int, _ error) {
	var order guardOrder
	text, _ := a.Env(guardVariable)
	if json.Unmarshal([]byte(text), &order) != nil || len(order.Argv) == 0 {
		return int(fault.Usage), fmt.Errorf("%s is set, and only tidal may set it", guardVariable)
	}
	// The command may call tidal.
	if err := os.Unsetenv(guardVariable); err != nil {
		return int(fault.Failed), err
	}
	// The output goes to the roll, whose death must not end this process.
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE)

	renewing, stopRenewing := context.WithCancel(context.WithoutCancel(ctx))
	var keepers sync.WaitGroup
	for _, lock := range order.Locks {
		keepers.Go(func() { keepUpLock(renewing, lock, order.RollPID) })
	}
	defer keepers.Wait()
	defer stopRenewing()

	return roll.RunAsGuard(order.Argv, order.Limit, a.Stdin, a.Stdout, a.Stderr)
}

// keepUpLock renews a lock until ctx ends.
func keepUpLock(ctx context.Context, lock *recipe.HeldLock, rollPID int) {
	client, err := contexts.ProbeClient(pki.Files{CA: lock.CA, Cert: lock.Cert, Key: lock.Key})
	if err != nil {
		return // The roll has read these files, and still holds the lock.
	}

	leave := lock.KeepUp(ctx, client)
	defer leave()

	// A command such as a reboot ends before its node stops. A lock that consists of connections would end with this
	// process, so it stays for as long as the other kind does.
	if rollIsDead := os.Getppid() != rollPID; rollIsDead {
		sleep.For(context.WithoutCancel(ctx), recipe.LockLife)
	}
}
