package lock

import (
	"os"
	"os/exec"
	"syscall"
)

const terminate = syscall.SIGTERM

// forwarded returns the signals that this process outlasts. The console gives them to the command as well.
func forwarded() []os.Signal { return []os.Signal{os.Interrupt} }

func start(cmd *exec.Cmd) (restore func(), _ error) { return func() {}, cmd.Start() }

// send kills the command, since Windows has no gentler signal.
func send(p *os.Process, s os.Signal) {
	if s != os.Interrupt {
		_ = p.Kill() // it may have ended
	}
}

func exitCode(s *os.ProcessState) int { return s.ExitCode() }
