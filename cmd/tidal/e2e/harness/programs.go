package harness

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
)

// Root returns the top of the checkout that holds the working directory.
func Root() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	for ; dir != filepath.Dir(dir); dir = filepath.Dir(dir) {
		if _, err = os.Stat(filepath.Join(dir, "cmd", "tidal", "main.go")); err == nil {
			return dir, nil
		}
	}
	return "", errors.New("the working directory is outside tidal's checkout")
}

// Build brings bin/VARIANT/tidal up to date with the checkout, and returns its path. flags go to `go build`. The tests of
// all packages share the file, so it is linked once. If TIDAL_BIN is set, Build returns that binary instead.
func Build(variant string, flags ...string) (string, error) {
	if other := os.Getenv("TIDAL_BIN"); other != "" {
		return filepath.Abs(other)
	}
	root, err := Root()
	if err != nil {
		return "", err
	}
	if err = dependOnSources(root); err != nil {
		return "", err
	}
	dir := filepath.Join(root, "bin", variant)
	lock, err := lockFolder(dir)
	if err != nil {
		return "", err
	}
	defer func() { _ = lock.Close() }()
	binary := filepath.Join(dir, "tidal")
	cmd := exec.Command("go", slices.Concat([]string{"build", "-buildvcs=false", "-o", binary}, flags, []string{"./cmd/tidal"})...)
	cmd.Dir = root
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build tidal: %w\n%s", err, out)
	}
	return binary, nil
}

// dependOnSources opens each folder of the checkout. Go's test cache cannot see what a child process compiles, but it
// drops a result when a file has changed in a folder that the test opened.
func dependOnSources(root string) error {
	return fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && path != "." && strings.HasPrefix(entry.Name(), ".") {
			return fs.SkipDir
		}
		return nil
	})
}

// lockFolder creates a folder, and waits for its lock. Closing the file releases the lock.
func lockFolder(dir string) (*os.File, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	folder, err := os.Open(dir)
	if err != nil {
		return nil, err
	}
	if err = syscall.Flock(int(folder.Fd()), syscall.LOCK_EX); err != nil {
		return nil, errors.Join(err, folder.Close())
	}
	return folder, nil
}

// Install returns the path of another project's program, or of a release such as tidal-0.1.0. .ci/install puts it there.
func Install(ctx context.Context, name string) (string, error) {
	root, err := Root()
	if err != nil {
		return "", err
	}
	_, err = Output(ctx, filepath.Join(root, ".ci", "install"), name)
	return filepath.Join(root, ".interop", name), err
}
