package operate

import (
	"context"
	"errors"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/plans"
	"tidal/roll/recipe"
	"tidal/roll/remote"
)

// A hook may stop its node, so the lock must last as long as the hook of a killed roll does.
func TestHookRunsThroughTheGuard(t *testing.T) {
	guarded := errors.New("guarded")
	ctx := remote.WithGuard(t.Context(), func(command remote.Process) (remote.Process, error) { return command, guarded })

	hook := (&Session{}).hook("true", &plans.Plan{}, 1)
	if err := hook(ctx, "a"); !errors.Is(err, guarded) {
		t.Errorf("the hook has passed the guard by, and ends with %v", err)
	}

	beforeHandover := (&Session{}).hookBeforeHandover(&plans.Plan{Options: plans.Options{HookBeforeHandover: "true"}}, 1)
	if err := beforeHandover(ctx, "a", "b"); !errors.Is(err, guarded) {
		t.Errorf("the hook before a handover has passed the guard by, and ends with %v", err)
	}
}

// The lock of NATS consists of connections, so it ends with the guard.
func TestGuardOutlivesItsCommandOnlyIfTheRollIsDead(t *testing.T) {
	const deadRoll = -1
	for rollPID, want := range map[int]time.Duration{os.Getppid(): 0, deadRoll: recipe.LockLife} {
		synctest.Test(t, func(t *testing.T) {
			command, end := context.WithCancel(t.Context())
			end()

			ended := time.Now()
			keepUpLock(command, &recipe.HeldLock{Profile: "nats"}, rollPID)
			if kept := time.Since(ended); kept != want {
				t.Errorf("for the roll with pid %d, the lock is kept for %s after the command, want %s", rollPID, kept, want)
			}
		})
	}
}
