package foreign

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// Service is a server of another system, on a loopback address of its own.
type Service struct {
	ID, Host string
	Argv     []string
	User     *syscall.Credential // nil: ours
	Log      string
	Pooler   *Service // It is the PgBouncer on the same host, or nil.
	// EnvironmentFile has lines of NAME=VALUE, which each start reads. It may be empty.
	EnvironmentFile string

	mu     sync.Mutex
	last   *harness.Process
	starts int
}

// Start starts a new process of the service.
func (s *Service) Start() error {
	cmd := exec.Command(s.Argv[0], s.Argv[1:]...)
	cmd.Dir = filepath.Dir(s.Log)
	if variables, err := os.ReadFile(s.EnvironmentFile); err == nil {
		cmd.Env = append(os.Environ(), strings.Fields(string(variables))...)
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM, Credential: s.User} // Patroni must stop its PostgreSQL
	process, err := harness.Start(cmd, s.Log)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.last = process
	s.starts++
	return nil
}

// Process returns the process that was started last.
func (s *Service) Process() *harness.Process {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.last
}

// PID returns the id of the process, or 0 after its exit.
func (s *Service) PID() int {
	if p := s.Process(); p.Running() {
		return p.PID()
	}
	return 0
}

// Stop stops the process as systemd does, which kills one that is late.
func (s *Service) Stop() { _ = s.Process().Stop(syscall.SIGTERM, 90*time.Second) }

// Starts returns how often the service was started.
func (s *Service) Starts() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.starts
}
