//go:build unix

package recovery

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"tidal/node"
	"tidal/node/internal/state/meta"
)

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// interruptedDir returns a data directory between the two renames, with the leftovers of a refused start.
func interruptedDir(t *testing.T) (string, Result) {
	t.Helper()
	dir := t.TempDir()
	p := &Plan{Cluster: "prod", Survivors: []Survivor{{Node: "a"}}, view: &meta.View{}, rights: &meta.View{}}
	must(t, p.build(t.Context(), filepath.Join(dir, workFolder), Options{}))
	result, err := identify(dir)
	content := filepath.Join(dir, node.DataLayout().Database, "content")
	must(t, err, os.MkdirAll(content, 0o700), retire(dir, result.Kept), os.MkdirAll(content, 0o700),
		os.WriteFile(filepath.Join(dir, node.DataLayout().Lock), nil, 0o600))
	return dir, result
}

func TestResumeRefusesALockedDirectory(t *testing.T) {
	dir, _ := interruptedDir(t)
	lock, err := os.Open(filepath.Join(dir, node.DataLayout().Lock))
	must(t, err, syscall.Flock(int(lock.Fd()), syscall.LOCK_EX))
	if _, err = Resume(dir); !errors.Is(err, node.ErrLocked) || !Interrupted(dir) {
		t.Fatalf("Resume under a running node: %v", err)
	}
	must(t, lock.Close())
	_, err = Resume(dir)
	must(t, err)
}

func TestResumeAfterAnInterruptedResume(t *testing.T) {
	dir, want := interruptedDir(t)
	must(t, os.MkdirAll(filepath.Join(want.Kept, "db.displaced", "content"), 0o700))
	if got, err := Resume(dir); err != nil || got != want {
		t.Fatalf("got %+v, want %+v: %v", got, want, err)
	}
	installed, err := node.OpenStopped(dir)
	must(t, err)
	must(t, installed.Close())
}

func TestBuildNeedsNoTemporaryDirectory(t *testing.T) {
	work := t.TempDir()
	t.Setenv("TMPDIR", filepath.Join(work, "absent"))
	p := &Plan{Cluster: "prod", Survivors: []Survivor{{Node: "a"}}, view: &meta.View{}, rights: &meta.View{}}
	must(t, p.build(t.Context(), work, Options{}))
}
