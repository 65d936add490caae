package damaged

// This file stands in for the service manager of the damaged clusters.

import (
	"net/http"
	"net/http/httptest"
	"os"
	"sync"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
)

// Supervisor restarts nodes for tidal, and freezes and revives them for the test.
type Supervisor struct {
	nodes []*foreign.Service

	// restartCommand is the command for the recipe. It returns once the node has been started again.
	restartCommand string

	// mu is held throughout a restart. So whoever takes it also waits for a restart that a paused roll has left behind.
	mu           sync.Mutex
	frozen       map[*foreign.Service]*os.Process
	whileStopped func() error
	slowUntil    <-chan struct{}
	restarts     []SupervisedRestart
}

// SupervisedRestart is the outcome of one restart that tidal has asked for.
type SupervisedRestart struct {
	Node            *foreign.Service
	WhileStoppedErr error
	StartErr        error
}

// NewSupervisor returns a supervisor that serves the restart command until the test ends.
func NewSupervisor(t *testing.T, nodes []*foreign.Service) *Supervisor {
	t.Helper()
	supervisor := &Supervisor{nodes: nodes, frozen: map[*foreign.Service]*os.Process{}}

	routes := http.NewServeMux()
	for _, node := range nodes {
		routes.HandleFunc("POST /"+node.ID, func(http.ResponseWriter, *http.Request) { supervisor.restart(node) })
	}

	server := httptest.NewServer(routes)
	supervisor.restartCommand = foreign.Tool(t, "curl") + " -q -fsS --noproxy 127.0.0.1 -X POST " + server.URL + "/{node}"

	t.Cleanup(server.Close)
	t.Cleanup(supervisor.thawAll)

	return supervisor
}

// CheckWhileStopped makes each later restart call check between the stop and the start. A nil check is not called.
func (s *Supervisor) CheckWhileStopped(check func() error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.whileStopped = check
}

// SlowRestartsUntil keeps each node that is restarted down until a channel is closed, as a slow start would.
func (s *Supervisor) SlowRestartsUntil(closed <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.slowUntil = closed
}

func (s *Supervisor) restart(node *foreign.Service) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// A frozen process cannot stop, which is why systemd too sends SIGCONT.
	s.thawLocked(node)
	node.Stop()

	if s.slowUntil != nil {
		<-s.slowUntil
	}

	outcome := SupervisedRestart{Node: node}
	if s.whileStopped != nil {
		outcome.WhileStoppedErr = s.whileStopped()
	}

	outcome.StartErr = node.Start()
	s.restarts = append(s.restarts, outcome)
}

// TakeRestarts returns the restarts since its last call.
func (s *Supervisor) TakeRestarts() []SupervisedRestart {
	s.mu.Lock()
	defer s.mu.Unlock()

	restarts := s.restarts
	s.restarts = nil

	return restarts
}

// Freeze suspends one process of a node, until the node is restarted or revived.
func (s *Supervisor) Freeze(t *testing.T, node *foreign.Service, pid int) {
	t.Helper()

	if pid <= 1 {
		t.Fatalf("node %s has no process %d", node.ID, pid)
	}

	process, err := os.FindProcess(pid)
	if err != nil {
		t.Fatal(err)
	}

	if err = process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.frozen[node] = process
}

func (s *Supervisor) hasFrozenNode() bool {
	s.mu.Lock()
	defer s.mu.Unlock()

	return len(s.frozen) > 0
}

func (s *Supervisor) thawLocked(node *foreign.Service) {
	if process := s.frozen[node]; process != nil {
		_ = process.Signal(syscall.SIGCONT) // The process may have been killed meanwhile.
	}

	delete(s.frozen, node)
}

func (s *Supervisor) thawAll() {
	s.mu.Lock()
	defer s.mu.Unlock()

	for _, node := range s.nodes {
		s.thawLocked(node)
	}
}

// ReviveAll thaws the frozen nodes, and starts those that are down.
func (s *Supervisor) ReviveAll(t *testing.T) {
	t.Helper()
	s.thawAll()

	for _, node := range s.nodes {
		if node.PID() != 0 {
			continue
		}

		if err := node.Start(); err != nil {
			t.Fatal(err)
		}
	}
}
