//go:build unix

package files_test

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/files"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantFile(t *testing.T, path, content string, mode fs.FileMode) {
	t.Helper()
	got, err := os.ReadFile(path)
	must(t, err)
	info, err := os.Lstat(path)
	must(t, err)
	if string(got) != content || info.Mode() != mode {
		t.Errorf("%s holds %q with the mode %v, want %q with %v", path, got, info.Mode(), content, mode)
	}
}

func TestNewFileGetsTheModeAndAnExistingFileKeepsItsOwn(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "file")
	must(t, files.Replace(path, []byte("first"), files.Private))
	wantFile(t, path, "first", 0o600)
	must(t, os.Chmod(path, 0o640))
	must(t, files.Replace(path, []byte("second"), files.Public))
	wantFile(t, path, "second", 0o640)
}

func TestReplaceWritesThroughLinks(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.MkdirAll("real/inner", 0o700))
	must(t, os.Symlink("real/inner", "folder"))
	must(t, os.Symlink("../target", "folder/second"))
	must(t, os.Symlink("folder/second", "first"))
	for _, content := range []string{"the target is missing", "it exists"} {
		must(t, files.Replace("first", []byte(content), files.Private))
		wantFile(t, "real/target", content, 0o600)
	}
}

func TestReplaceRefusesPipesFoldersAndLoops(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, errors.Join(syscall.Mkfifo("pipe", 0o600), os.Symlink("pipe", "link"), os.Mkdir("folder", 0o700), os.Symlink("loop", "loop")))
	for _, path := range []string{"pipe", "link", "folder", "loop"} {
		before, err := os.Lstat(path)
		must(t, err)
		refusal := files.Replace(path, nil, files.Private)
		after, err := os.Lstat(path)
		must(t, err)
		if refusal == nil || !os.SameFile(before, after) {
			t.Errorf("%s: got %v, and it is a %v", path, refusal, after.Mode())
		}
	}
}

func TestRootKeepsOwnersAndFollowsNoUsersLinkOutOfTheirFolders(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("it needs root, to make another user's files")
	}
	const user = 12345
	t.Chdir(t.TempDir())
	must(t, errors.Join(os.Mkdir("home", 0o700), os.Chown("home", user, user), os.WriteFile("roots", []byte("kept"), 0o600)))
	for link, target := range map[string]string{"home/out": "../roots", "home/in": "own"} {
		must(t, errors.Join(os.Symlink(target, link), os.Lchown(link, user, user)))
	}
	if files.Replace("home/out", nil, files.Private) == nil {
		t.Error("root has followed the link")
	}
	wantFile(t, "roots", "kept", 0o600)
	must(t, files.Replace("home/in", nil, files.Private))
	info, err := os.Stat("home/own")
	must(t, err)
	if owner := info.Sys().(*syscall.Stat_t).Uid; owner != user {
		t.Errorf("the new file belongs to %d", owner)
	}
}

func TestFailedDraftLeavesNothing(t *testing.T) {
	dir, failure := t.TempDir(), errors.New("failure")
	d, err := files.NewDraft(dir, "draft-*")
	must(t, err)
	err = d.Finish(filepath.Join(dir, "file"), failure)
	if left, _ := os.ReadDir(dir); !errors.Is(err, failure) || len(left) > 0 {
		t.Errorf("got %v, and the folder holds %v", err, left)
	}
}

func TestLockWaitsForItsHolderUpToItsPatience(t *testing.T) {
	path := filepath.Join(t.TempDir(), "new", "lock")
	synctest.Test(t, func(t *testing.T) {
		holder, err := files.OpenLock(path)
		must(t, err)
		waiter, err := files.OpenLock(path)
		must(t, err)
		must(t, files.TryLock(holder))
		begun := time.Now()
		if err = files.Lock(waiter, time.Second, nil); !errors.Is(err, files.ErrLocked) || time.Since(begun) != time.Second || !files.IsLocked(waiter) {
			t.Fatalf("after %v: %v", time.Since(begun), err)
		}
		time.AfterFunc(time.Second, func() { _ = files.Unlock(holder) })
		must(t, files.Lock(waiter, time.Minute, nil))
		must(t, files.Unlock(waiter))
	})
}
