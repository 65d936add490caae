package orders

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/kit/sleep"
	"tidal/node/rules/trial"
)

// nodePath is the path of a node that runs the new binary.
type nodePath struct {
	trial.Process
	Binaries

	mu    sync.Mutex
	state pathState
	runs  int // of a check
}

type pathState struct {
	installed  string
	level      uint64 // of the cluster; the installed binary speaks up to 4
	checkTakes time.Duration
	checkErr   error
}

func (p *nodePath) set(state pathState) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.state = state
}

func (p *nodePath) get() pathState {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.state
}

func (*nodePath) RunningBinary() (string, error) { return newBinary, nil }

func (p *nodePath) Fingerprint() (string, bool) {
	installed := p.get().installed
	return installed, installed == newBinary
}

func (p *nodePath) Check(ctx context.Context, _ string) (api.Program, error) {
	state := p.get()
	p.runs++
	sleep.For(ctx, state.checkTakes)
	return api.Program{SHA256: state.installed, Release: api.Release{Levels: api.Levels{Min: 1, Max: 4}}}, state.checkErr
}

func watchPath(t *testing.T, state pathState) (*nodePath, *NextStart) {
	t.Helper()
	path := &nodePath{state: state}
	next := NewNextStart(NextStartOptions{Binaries: path, Process: path, Level: func() uint64 { return path.get().level }})
	go next.Run(t.Context())
	return path, next
}

func TestNextStartFollowsTheFileAndTheLevelWithOneCheckEach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, next := watchPath(t, pathState{installed: newBinary, level: 4})
		if got := next.Report("a typo"); got != (api.NextStart{Problem: "a typo"}) {
			t.Errorf("with the running binary: %+v", got)
		}

		path.set(pathState{installed: oldBinary, level: 4})
		for range 3 {
			if got := next.Report("a typo"); !got.Differs || got.Problem != "a typo" {
				t.Errorf("with another binary: %+v", got)
			}
			sleep.For(t.Context(), time.Minute)
		}

		path.set(pathState{installed: oldBinary, level: 5})
		if got := next.Report(""); !strings.Contains(got.Problem, "the cluster is at level 5") {
			t.Errorf("at a higher level: %+v", got)
		}
		if path.runs != 2 {
			t.Errorf("the binary was run %d times", path.runs)
		}
	})
}

func TestNextStartIsPendingDuringItsCheckAndRecoversFromAFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, next := watchPath(t, pathState{installed: oldBinary, checkTakes: time.Second, checkErr: errors.New("out of\nmemory\nhint: none")})
		if got := next.Report(""); !got.Pending {
			t.Errorf("during the check: %+v", got)
		}

		sleep.For(t.Context(), time.Second)
		if got := next.Report(""); got.Pending || got.Problem != "out of memory" {
			t.Errorf("after the check: %+v", got)
		}

		path.set(pathState{installed: oldBinary})
		sleep.For(t.Context(), failedCheckRetry+installedPoll)
		if got := next.Report(""); got.Problem != "" {
			t.Errorf("after the cause has gone: %+v", got)
		}
	})
}

func TestSlowCheckDoesNotProveThatABinaryCannotStart(t *testing.T) {
	for checkErr, want := range map[error]bool{nil: false, context.DeadlineExceeded: false, errors.New("exit status 3"): true} {
		next := NewNextStart(NextStartOptions{Binaries: &nodePath{state: pathState{checkErr: checkErr}}})
		if got := next.CannotStart(t.Context()); got != want {
			t.Errorf("after %v: %t", checkErr, got)
		}
	}
}
