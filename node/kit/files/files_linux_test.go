package files_test

import (
	"os"
	"runtime"
	"syscall"
	"testing"

	"tidal/node/kit/files"
)

func TestEveryUserCanOpenALockWhateverTheUmask(t *testing.T) {
	t.Chdir(t.TempDir())
	defer syscall.Umask(syscall.Umask(0o077))
	lock, err := files.OpenLock("lock")
	must(t, err)
	defer lock.Close()
	wantFile(t, "lock", "", files.Public)
}

func TestReplaceSucceedsInAFolderThatCannotBeListed(t *testing.T) {
	t.Chdir(t.TempDir())
	must(t, os.Chmod(".", 0o333))
	defer os.Chmod(".", 0o700)
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	const nobody = 65534
	must(t, syscall.Setfsuid(nobody)) // root may list any folder; for other users this has no effect
	defer syscall.Setfsuid(os.Geteuid())
	must(t, files.Replace("file", []byte("content"), files.Private))
	wantFile(t, "file", "content", files.Private)
}
