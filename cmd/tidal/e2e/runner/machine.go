package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"syscall"

	"tidal/cmd/tidal/e2e/harness"
)

// neededSpace covers the other projects' programs, Go's caches and the largest test's data.
const neededSpace = 20 << 30

// prepareMachine installs Debian's packages, and says at once what the machine lacks.
func prepareMachine(ctx context.Context, out io.Writer) {
	var disk syscall.Statfs_t
	err := syscall.Statfs(os.TempDir(), &disk)
	if free := disk.Bavail * uint64(disk.Bsize); err == nil && free < neededSpace {
		fmt.Fprintf(out, "warning: %s has %d GiB free, and all parts need %d GiB\n", os.TempDir(), free>>30, neededSpace>>30)
	}
	if os.Geteuid() != 0 {
		fmt.Fprintln(out, "warning: without root, the tests that make namespaces and file systems will not run")
	}
	if _, err = exec.LookPath("micromamba"); err != nil {
		fmt.Fprintln(out, "warning: without micromamba, the tests with Kubernetes, SeaweedFS and Valkey will not run")
	}
	if _, err = harness.Output(ctx, ".ci/install", "packages"); err != nil {
		fmt.Fprintln(out, "warning: the tests that lack a Debian package will not run:", err)
	}
}

// lockCheckout refuses a second run, whose load would fail tests of the first. Closing the file releases the lock.
func lockCheckout(root string) (*os.File, error) {
	folder, err := os.Open(root)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(folder.Fd()), syscall.LOCK_EX|syscall.LOCK_NB); err != nil {
		return nil, errors.Join(fmt.Errorf("another make verify or make soak runs in this checkout: %w", err), folder.Close())
	}
	return folder, nil
}
