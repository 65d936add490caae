package roll

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"syscall"
)

// groupCommand returns a command with a process group of its own, which is killed with its children
// when ctx ends. Shell commands run in the sh of PATH, such as that of Git for Windows.
func groupCommand(ctx context.Context, argv []string) *exec.Cmd {
	program := argv[0]
	if program == "/bin/sh" {
		program = "sh"
	}
	cmd := exec.CommandContext(ctx, program, argv[1:]...) //nolint:gosec // the operator's own command
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
	cmd.Cancel = func() error {
		limited, cancel := context.WithTimeout(context.WithoutCancel(ctx), killDelay)
		defer cancel()
		return exec.CommandContext(limited, "taskkill", "/T", "/F", "/PID", strconv.Itoa(cmd.Process.Pid)).Run() //nolint:gosec // a number
	}
	return cmd
}

// killGroup does nothing: Windows finds children only through a parent that still runs.
func killGroup(*os.Process) {}
