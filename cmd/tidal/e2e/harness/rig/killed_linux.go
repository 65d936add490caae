package rig

import (
	"io"
	"os/exec"
	"syscall"
	"testing"
)

// IfKilled has a line of shell run if the test's process ends before the test's clean-ups, as by Ctrl-C or a timeout. It is
// for mounts and networks, which outlast processes.
func IfKilled(t *testing.T, line string, args ...string) {
	t.Helper()
	cmd := exec.Command("sh", append([]string{"-c", "read -r ended || { " + line + "; }", "sh"}, args...)...)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err = cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_, _ = io.WriteString(input, "\n")
		_ = cmd.Wait()
	})
}
