//go:build unix

package lock

import (
	"os"
	"os/exec"
	"os/signal"
	"slices"
	"syscall"

	"golang.org/x/sys/unix"
)

const terminate = syscall.SIGTERM

// forwarded returns the signals that go to the command. Under nohup, SIGHUP stays ignored.
func forwarded() []os.Signal {
	return slices.DeleteFunc([]os.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP, syscall.SIGQUIT}, signal.Ignored)
}

// start starts the command in a process group of its own, so that signals reach its children too. If this process has
// the terminal, the command gets it until restore is called.
func start(cmd *exec.Cmd) (restore func(), _ error) {
	// A suspended holder would not renew the lock. The command inherits this.
	signal.Ignore(syscall.SIGTSTP)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	dieWithParent(cmd.SysProcAttr)
	terminal, own := -1, syscall.Getpgrp()
	if f, ok := cmd.Stdin.(*os.File); ok {
		if group, err := unix.IoctlGetInt(int(f.Fd()), unix.TIOCGPGRP); err == nil && group == own {
			terminal = int(f.Fd())
		}
	}
	if terminal < 0 {
		return func() {}, cmd.Start()
	}
	cmd.SysProcAttr.Foreground, cmd.SysProcAttr.Ctty = true, terminal
	err := cmd.Start()
	signal.Ignore(syscall.SIGTTOU)                                                  // which taking the terminal back would raise
	restore = func() { _ = unix.IoctlSetPointerInt(terminal, unix.TIOCSPGRP, own) } // the terminal may be gone
	if err != nil {
		restore()
	}
	return restore, err
}

// send signals the command's process group.
func send(p *os.Process, s os.Signal) {
	if number, ok := s.(syscall.Signal); ok {
		_ = syscall.Kill(-p.Pid, number) // the group may be empty
	}
}

func exitCode(s *os.ProcessState) int {
	if status, ok := s.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal())
	}
	return s.ExitCode()
}
