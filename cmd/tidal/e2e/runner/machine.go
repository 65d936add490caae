package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"tidal/cmd/tidal/e2e/harness"
)

// neededSpace covers the other projects' programs, Go's caches and the largest test's data.
const neededSpace = 20 << 30

// prepareMachine installs Debian's packages, and says at once what the machine lacks. It fails only for lack of space,
// which would fail tests instead of skipping them.
func prepareMachine(ctx context.Context, out io.Writer) error {
	var disk syscall.Statfs_t
	if err := syscall.Statfs(os.TempDir(), &disk); err != nil {
		return err
	}
	if free := disk.Bavail * uint64(disk.Bsize); free < neededSpace {
		return fmt.Errorf("%s has %d GiB free, and the tests need %d GiB; TMPDIR names another folder", os.TempDir(), free>>30, neededSpace>>30)
	}
	if os.Geteuid() != 0 {
		fmt.Fprintln(out, "warning: without root, the tests that make namespaces and file systems will not run")
	}
	if _, err := exec.LookPath("micromamba"); err != nil {
		fmt.Fprintln(out, "warning: without micromamba, the tests with Kubernetes, SeaweedFS and Valkey will not run")
	}
	if _, err := harness.Output(ctx, ".ci/install", "packages"); err != nil {
		fmt.Fprintln(out, "warning: the tests that lack a Debian package will not run:", err)
	}
	return nil
}
