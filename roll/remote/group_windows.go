package remote

import (
	"context"
	"os"
	"os/exec"
	"strconv"
	"syscall"
)

// groupCommand returns a command that runs in its own process group. When ctx ends, the command and its children are killed. Instead of /bin/sh it uses the sh found in PATH, such as the one from Git for Windows.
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
