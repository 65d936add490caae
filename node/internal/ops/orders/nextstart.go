package orders

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/notify"
	"tidal/node/kit/clip"
	"tidal/node/rules/trial"
)

const (
	// installedPoll is the time between two looks at the node's files, while nobody asks.
	installedPoll = 5 * time.Second
	// failedCheckRetry is the time after which a failed check is repeated although the files are
	// unchanged. Its cause may have been elsewhere, such as a lack of memory.
	failedCheckRetry = 10 * time.Second
	// pendingCheckWait limits how long reports wait for a check. It is shorter than the time after
	// which a node that does not answer counts as silent.
	pendingCheckWait = 400 * time.Millisecond
	// maxProblemBytes limits the part of another binary's output that each status carries.
	maxProblemBytes = 600
)

// NextStartOptions configure NextStart.
type NextStartOptions struct {
	Version  string     // of the running binary
	Levels   api.Levels // of the running binary
	Binaries Binaries
	// Process is nil if the node is part of another program. It is then taken to start again as it is.
	Process trial.Process
	Level   func() uint64 // returns the cluster's feature level
}

// NextStart knows which binary the node's next start runs, and whether that binary can start.
//
// Usually the node's path holds the running binary, which takes one look at the file. Any other
// binary has to be run with --check. Every client may ask for the status, so Run does that only
// once for each state of the files. NextStart is safe for concurrent use.
type NextStart struct {
	o      NextStartOptions
	wanted chan struct{} // wakes Run; it has the capacity 1

	mu struct {
		sync.Mutex
		newest *installedCheck
	}
}

// installedCheck is the check of the installed binary for one state of the files.
type installedCheck struct {
	fingerprint string
	noticed     time.Time
	done        chan struct{} // closed once there is a result
	result      api.NextStart // guarded by the mutex of NextStart
	checked     time.Time     // only Run uses it
}

// NewNextStart returns a NextStart.
func NewNextStart(o NextStartOptions) *NextStart {
	return &NextStart{o: o, wanted: make(chan struct{}, 1)}
}

// Report describes the next start. configProblem is the running binary's objection to the node's
// files, or "".
func (s *NextStart) Report(configProblem string) api.NextStart {
	check := s.currentCheck()
	if check == nil {
		return api.NextStart{Version: s.o.Version, Levels: s.o.Levels, Problem: configProblem}
	}

	select {
	case s.wanted <- struct{}{}:
	default:
	}
	select {
	case <-check.done:
	case <-time.After(time.Until(check.noticed.Add(pendingCheckWait))):
	}

	s.mu.Lock()
	report := check.result
	s.mu.Unlock()
	report.Problem = cmp.Or(report.Problem, configProblem)
	return report
}

// currentCheck returns the check for the present state of the files, which may not have run yet.
// It returns nil if the installed binary is the running one.
func (s *NextStart) currentCheck() *installedCheck {
	if s.o.Process == nil {
		return nil
	}
	files, isRunning := s.o.Process.Fingerprint()
	if isRunning {
		return nil
	}
	fingerprint := fmt.Sprintf("%s at level %d", files, s.o.Level())

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.newest == nil || s.mu.newest.fingerprint != fingerprint {
		s.mu.newest = &installedCheck{
			fingerprint: fingerprint,
			noticed:     time.Now(),
			done:        make(chan struct{}),
			result:      api.NextStart{Pending: true},
		}
	}
	return s.mu.newest
}

// Run checks the installed binary whenever the files have changed, until ctx ends.
func (s *NextStart) Run(ctx context.Context) error {
	if s.o.Process == nil {
		return nil
	}
	for {
		select {
		case <-s.wanted:
		case <-notify.Tick(installedPoll):
		case <-ctx.Done():
			return nil
		}

		if check := s.currentCheck(); check != nil {
			s.runIfDue(ctx, check)
		}
	}
}

func (s *NextStart) runIfDue(ctx context.Context, check *installedCheck) {
	last := check.result // Only this goroutine writes it.
	retryIsDue := last.Problem != "" && time.Since(check.checked) >= failedCheckRetry
	if !last.Pending && !retryIsDue {
		return
	}

	result := s.describeInstalled(ctx)
	check.checked = time.Now()
	s.mu.Lock()
	check.result = result
	s.mu.Unlock()

	if last.Pending {
		close(check.done)
	}
}

func (s *NextStart) describeInstalled(ctx context.Context) api.NextStart {
	installed, checkErr := s.o.Binaries.Check(ctx, "")
	running, _ := s.o.Process.RunningBinary() // Without its hash, the installed binary counts as another one.
	result := api.NextStart{
		Path:    installed.Path,
		Version: installed.Version,
		Levels:  installed.Levels,
		Differs: installed.SHA256 != running,
	}

	if err := cmp.Or(checkLevel(installed, s.o.Level()), checkErr); err != nil {
		cause, _, _ := strings.Cut(err.Error(), "\nhint: ") // That hint is for a node that is down.
		result.Problem = clip.Marked(strings.Join(strings.Fields(cause), " "), maxProblemBytes)
	}
	return result
}

// IsRunning reports whether the installed binary is known to be the running one.
func (s *NextStart) IsRunning() bool {
	next := s.Report("")
	return !next.Pending && !next.Differs
}

// CannotStart checks the installed binary now, and reports whether it certainly cannot start. A
// check that did not finish proves nothing.
func (s *NextStart) CannotStart(ctx context.Context) bool {
	_, err := s.o.Binaries.Check(ctx, "")
	if err == nil || ctx.Err() != nil {
		return false
	}
	return CheckFailed("", err).Cause != api.CauseCheckTimeout
}
