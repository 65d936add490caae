package pooler_test

// This file watches and kills the guards that tidal starts on a pooler's machine.

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// These files have the process ids of the two guards.
const (
	firstGuard = "guard.pid"
	spareGuard = "spare.pid"
)

// holdFilePath returns the path of a file in which the guards of the process keep their state.
func (p *poolerProcess) holdFilePath(t *testing.T, name string) string {
	t.Helper()

	return p.pooler.machine.pathFromOutside(filepath.Join("/run/tidal-hold", p.pid(t), name))
}

// checkHoldState fails unless the guards of the process have a state.
func (p *poolerProcess) checkHoldState(t *testing.T, wantedState string) error {
	t.Helper()

	state, err := os.ReadFile(p.holdFilePath(t, "state"))
	if err != nil {
		return err
	}

	if strings.TrimSpace(string(state)) != wantedState {
		return fmt.Errorf("the hold of %s has the state %q, want %s", p.serviceName, state, wantedState)
	}

	return nil
}

// awaitHoldState waits until the guards of all processes of the poolers have a state.
func awaitHoldState(t *testing.T, wantedState string, poolers ...*pooler) {
	t.Helper()

	for _, process := range processesOf(poolers) {
		rig.Eventually(t, rig.Patience, func() error { return process.checkHoldState(t, wantedState) })
	}
}

// killGuards sends SIGKILL to some guards of each process of the poolers, in the given order.
func killGuards(t *testing.T, poolers []*pooler, guards ...string) {
	t.Helper()

	for _, process := range processesOf(poolers) {
		var pids []string
		for _, guard := range guards {
			pid := mustReadFile(t, process.holdFilePath(t, guard))
			pids = append(pids, strings.TrimSpace(pid))
		}

		process.pooler.machine.signal(t, "KILL", pids...)
	}
}
