//go:build unix

package pki_test

import (
	"io/fs"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// Keys and directories are private even with umask 0.
func TestKeysArePrivateWithAnyUmask(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "certs")
	old := syscall.Umask(0)
	mustGen(t, dir, abc(), start())
	syscall.Umask(old)
	keys := 0
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := e.Info()
		if err != nil {
			return err
		}
		want := fs.FileMode(0o644)
		switch {
		case e.IsDir():
			want = 0o700
		case strings.HasSuffix(path, ".key"):
			want = 0o600
			keys++
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("%s has mode %04o, want %04o", path, got, want)
		}
		return nil
	})
	if err != nil || keys != 6 {
		t.Errorf("%d keys, want 6; %v", keys, err)
	}
}

func TestKeyReadableByOthersIsRefused(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	f := pki.NodeFiles(dir, "a")
	for mode, ok := range map[fs.FileMode]bool{0o600: true, 0o400: true, 0o440: true, 0o640: true, 0o644: false, 0o604: false, 0o666: false, 0o601: false} {
		if err := os.Chmod(f.Key, mode); err != nil {
			t.Fatal(err)
		}
		_, err := pki.LoadServer(f, "prod", "a", start())
		if ok && err != nil {
			t.Errorf("mode %04o: %v", mode, err)
		}
		if !ok {
			wantError(t, err, fault.Config, f.Key, "others than its owner", "chmod 600")
		}
	}
	if os.Geteuid() != 0 {
		t.Log("not root: that another user's key for a group is refused was not tried")
		return
	}
	if err := os.Chown(f.Key, 12345, 12345); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(f.Key, 0o640); err != nil {
		t.Fatal(err)
	}
	_, err := pki.LoadServer(f, "prod", "a", start())
	wantError(t, err, fault.Config, "a group can use")
}

func TestGenRespectsLockOfAnotherCommand(t *testing.T) {
	dir := t.TempDir()
	f, err := os.Open(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if err = syscall.Flock(int(f.Fd()), syscall.LOCK_EX); err != nil {
		t.Fatal(err)
	}
	_, err = pki.Gen(t.Context(), dir, abc(), start())
	wantError(t, err, fault.Locked, "another tidal command")
	// Another command holds the lock between the two renames of a switch.
	for _, name := range []string{"ca-old", "ca-next"} {
		if err = os.Mkdir(filepath.Join(dir, name), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	_, err = pki.SwitchAuthority(t.Context(), dir, start())
	wantError(t, err, fault.Locked, "another tidal command")
	if _, err = os.Stat(dir + "/ca"); err == nil {
		t.Error("it completed what the other one does")
	}
}

// Nothing changes if the disk has space for the new key but not for the certificate.
func TestNothingChangesOnAFullDisk(t *testing.T) {
	const full = "TIDAL_TEST_FULL"
	if what := os.Getenv(full); what != "" { // in a child process, because the limit is per process
		name, dir, _ := strings.Cut(what, "=")
		signal.Ignore(syscall.SIGXFSZ)
		if err := syscall.Setrlimit(syscall.RLIMIT_FSIZE, &syscall.Rlimit{Cur: 1000, Max: 1000}); err != nil {
			t.Fatal(err)
		}
		t.Fatal(replacements()[name](t, dir, -1))
	}
	for name := range replacements() {
		dir := t.TempDir()
		mustGen(t, dir, abc(), start())
		if err := os.Truncate(dir+"/serials.jsonl", 0); err != nil { // it is longer still
			t.Fatal(err)
		}
		before := tree(t, dir)
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^TestNothingChangesOnAFullDisk$")
		cmd.Env = append(os.Environ(), full+"="+name+"="+dir)
		if out, err := cmd.CombinedOutput(); err == nil || !strings.Contains(string(out), "nodes/a/tls.crt: file too large") {
			t.Errorf("%s: %v\n%s", name, err, out)
		}
		if diff := cmp.Diff(before, tree(t, dir)); diff != "" {
			t.Errorf("%s changed something:\n%s", name, diff)
		}
	}
}
