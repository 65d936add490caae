package operate

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/sleep"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/remote"
)

// This file starts and runs the guard of a command, whose purpose roll/remote/guard.go explains.

const (
	// guardName is the name that ps shows. It lacks "tidal", so that `pkill -f tidal` spares the guard.
	guardName = "roll-guard"
	// GuardVariable holds the guard's order. Unlike arguments, variables are hidden from other users.
	GuardVariable = "TIDAL_ROLL_GUARD"
)

// guardOrder is what a roll tells a guard.
type guardOrder struct {
	Argv    []string           `json:"argv"`
	Limit   time.Duration      `json:"limit"`
	RollPID int                `json:"roll_pid"`
	Locks   []*recipe.HeldLock `json:"locks"`
}

// heldLocks returns the lock that the session's roll holds in its cluster, if there is one.
func (w *Session) heldLocks() []*recipe.HeldLock {
	if lock := w.cluster.HeldLock(); lock != nil {
		return []*recipe.HeldLock{lock}
	}
	return nil
}

// withGuard returns a context whose commands keep up the given locks.
func (w *Session) withGuard(ctx context.Context, locks []*recipe.HeldLock) context.Context {
	if len(locks) == 0 || w.OwnProgram == "" {
		return ctx
	}

	return remote.WithGuard(ctx, func(command remote.Process) (remote.Process, error) {
		order, err := json.Marshal(guardOrder{Argv: command.Argv, Limit: command.Limit, RollPID: os.Getpid(), Locks: locks})

		guard := command
		guard.Program = w.OwnProgram
		guard.Argv = []string{guardName}
		guard.Env = slices.Concat(command.Env, []string{GuardVariable + "=" + string(order)})
		return guard, err
	})
}

// GuardCommand runs the command that a roll has described in text, which is the value of GuardVariable. It keeps up the
// locks of that roll meanwhile.
func GuardCommand(ctx context.Context, text string, stdin io.Reader, stdout, stderr io.Writer) (exitCode int, _ error) {
	var order guardOrder
	if json.Unmarshal([]byte(text), &order) != nil || len(order.Argv) == 0 {
		return int(fault.Usage), fmt.Errorf("%s is set, and only tidal may set it", GuardVariable)
	}
	// The command may call tidal.
	if err := os.Unsetenv(GuardVariable); err != nil {
		return int(fault.Failed), err
	}

	renewing, stopRenewing := context.WithCancel(context.WithoutCancel(ctx))
	var keepers sync.WaitGroup
	for _, lock := range order.Locks {
		keepers.Go(func() { keepUpLock(renewing, lock, order.RollPID) })
	}
	defer keepers.Wait()
	defer stopRenewing()

	return remote.RunAsGuard(order.Argv, order.Limit, stdin, stdout, stderr)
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
