package binaries

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/node/api"
)

// script returns a fake tidal with a version, and an exit code for `serve --check`.
func script(version string, code int) string {
	return fmt.Sprintf(`#!/bin/sh
case "$1" in
version) echo '{"version":"%s","os":"linux","arch":"amd64","levels":{"min":1,"max":2}}' ;;
--check) echo "tidal: $2 says no" >&2; exit %d ;;
esac
`, version, code)
}

func sumOf(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:])
}

func wantFile(t *testing.T, path, want string) {
	t.Helper()
	if b, err := os.ReadFile(path); err != nil || string(b) != want {
		t.Errorf("%s holds %.80q, %v", path, b, err)
	}
}

// A binary is staged, installed and rolled back, even where
// fs.protected_hardlinks forbids links.
func TestBinaryIsStagedInstalledAndRolledBack(t *testing.T) {
	a, b := script("1.0", 0), script("1.1", 0)
	for i := range 4 {
		linked, copied := i&1 != 0, i&2 != 0
		dir := t.TempDir()
		path := filepath.Join(dir, "ti*dal")
		at := path
		if linked { // as a package may have it
			at = filepath.Join(dir, "tidal-1.0")
			if err := os.Symlink("tidal-1.0", path); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.WriteFile(at, []byte(a), 0o755); err != nil {
			t.Fatal(err)
		}
		x := &Store{path: path, args: []string{"tidal", "serve"}, environ: os.Environ(), levels: api.Levels{Min: 1, Max: 1}}
		if copied {
			x.link = func(string, string) error { return syscall.EPERM }
		}
		left, now := x.hidden("sending-1"), x.hidden("sending-2") // of a node that was killed, and of one of the same path
		for _, file := range []string{left, now} {
			if err := os.WriteFile(file, []byte("half"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		if err := os.Chtimes(left, time.Time{}, time.Now().Add(-2*staleUploadAge)); err != nil {
			t.Fatal(err)
		}
		if _, err := x.Check(t.Context(), sumOf(b)); api.CodeOf(err) != api.CodeNotFound {
			t.Errorf("of one that is not here: %v", err)
		}
		p, err := x.Stage(t.Context(), sumOf(b), strings.NewReader(b))
		if err != nil || p.Version != "1.1" || p.Levels.Max != 2 || p.SHA256 != sumOf(b) {
			t.Fatalf("%+v, %v", p, err)
		}
		wantFile(t, path, a) // until it is told
		wantFile(t, now, "half")
		if _, err = os.Stat(left); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("what a node that was killed was being sent is left: %v", err)
		}
		list, err := x.List(t.Context())
		if err != nil || list.Installed == nil || list.Installed.Version != "1.0" || list.Previous != nil || len(list.Staged) != 1 || len(list.Running.SHA256) != 64 {
			t.Errorf("%+v, %v", list, err)
		}
		for _, step := range []struct{ sum, now, before string }{
			{sumOf(b), b, a}, {sumOf(b), b, a}, {sumOf(a), a, b}, {sumOf(b), b, a},
		} {
			if err = errors.Join(x.Prepare(step.sum, step.sum), x.Prepare(step.sum, step.sum), x.Install(step.sum)); err != nil {
				t.Fatal(err)
			}
			wantFile(t, path, step.now)
			wantFile(t, path+".previous", step.before)
			if p, err = x.Check(t.Context(), ""); err != nil || p.SHA256 != step.sum {
				t.Errorf("%+v, %v", p, err)
			}
		}
		files, err := os.ReadDir(dir)
		want := 3
		if linked {
			want = 4
		}
		if err != nil || len(files) != want {
			t.Errorf("left are %v, %v", files, err)
		}
		if linked {
			wantFile(t, at, a) // what the link led to is as it was
		}
	}
}

// An upload is discarded if it has the wrong hash, does not run, is not
// tidal or cannot run this node.
func TestUnusableUploadIsDiscarded(t *testing.T) {
	dir := t.TempDir()
	a := script("1.0", 0)
	x := &Store{path: filepath.Join(dir, "tidal"), args: []string{"tidal", "serve"}, environ: os.Environ()}
	if err := os.WriteFile(x.path, []byte(a), 0o755); err != nil {
		t.Fatal(err)
	}
	for content, want := range map[string]string{
		"no program":                 "the binary does not run on this machine (" + runtime.GOOS + "/" + runtime.GOARCH,
		"#!/bin/sh\necho 1.2.3\n":    "is not tidal",
		script("1.1", 3):             "serve says no",
		"\x7fELF of another machine": "the binary does not run on this machine",
	} {
		if _, err := x.Stage(t.Context(), sumOf(content), strings.NewReader(content)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.20q: %v, want %q", content, err, want)
		}
		if err := x.Prepare(sumOf(content), sumOf(content)); api.CodeOf(err) != api.CodeNotFound {
			t.Errorf("%.20q was kept: %v", content, err)
		}
	}
	// The check must precede the rename, since a node that shares the path may receive the same upload.
	says := "#!/bin/sh\necho \"$0\"\n"
	if _, err := x.Stage(t.Context(), sumOf(says), strings.NewReader(says)); err == nil || !strings.Contains(err.Error(), "sending-") {
		t.Errorf("one that says its name: %v", err)
	}
	if _, err := x.Stage(t.Context(), sumOf(a), strings.NewReader(a+" ")); api.CodeOf(err) != api.CodeBadRequest {
		t.Errorf("another than was announced: %v", err)
	}
	if files, err := os.ReadDir(dir); err != nil || len(files) != 1 {
		t.Errorf("left are %v, %v", files, err)
	}
	x.path = filepath.Join(dir, "nowhere", "tidal")
	if _, err := x.Stage(t.Context(), sumOf(a), strings.NewReader(a)); api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "--upgrade-to") {
		t.Errorf("into a folder that takes none: %v", err)
	}
}

// A prepared binary is installed even without its staged file, and a
// changed one is not.
func TestOnlyUnchangedPreparedBinaryIsInstalled(t *testing.T) {
	a, b, c := script("1.0", 0), script("1.1", 0), script("1.2", 0)
	x := &Store{path: filepath.Join(t.TempDir(), "tidal"), args: []string{"tidal", "serve"}, environ: os.Environ()}
	if err := os.WriteFile(x.path, []byte(a), 0o755); err != nil {
		t.Fatal(err)
	}
	for _, content := range []string{b, c} { // the second has the first one go
		if _, err := x.Stage(t.Context(), sumOf(content), strings.NewReader(content)); err != nil {
			t.Fatal(err)
		}
		if err := x.Prepare(sumOf(content), sumOf(content)); err != nil {
			t.Fatal(err)
		}
	}
	wantFile(t, x.path, a)
	if err := x.Install(sumOf(b)); err == nil || !strings.Contains(err.Error(), "changed since") {
		t.Errorf("one that is not the prepared one: %v", err)
	}
	wantFile(t, x.path, a)
	if err := os.Remove(x.staged(sumOf(c))); err != nil {
		t.Fatal(err)
	}
	if err := x.Install(sumOf(c)); err != nil {
		t.Fatal(err)
	}
	wantFile(t, x.path, c)
	wantFile(t, x.previous(), a)
}

func TestBinaryChangedSinceCheckIsNotRun(t *testing.T) {
	x := &Store{path: filepath.Join(t.TempDir(), "tidal"), args: []string{"tidal", "serve"}, environ: os.Environ()}
	if err := os.WriteFile(x.path, []byte(script("1.0", 0)), 0o755); err != nil {
		t.Fatal(err)
	}
	p, err := x.Check(t.Context(), "")
	if err != nil {
		t.Fatal(err)
	}
	if err = x.Prepare("", p.SHA256); err != nil {
		t.Errorf("the one that was checked: %v", err)
	}
	next := x.path + ".new"
	if err = errors.Join(os.WriteFile(next, []byte(script("1.1", 3)), 0o755), os.Rename(next, x.path)); err != nil {
		t.Fatal(err)
	}
	if err = x.Prepare("", p.SHA256); err == nil || !strings.Contains(err.Error(), "since it was checked") {
		t.Errorf("another: %v", err)
	}
}

func TestReleaseOfBinaryIsCachedByHash(t *testing.T) {
	dir := t.TempDir()
	asked := filepath.Join(dir, "asked")
	a := strings.Replace(script("1.0", 0), "version) ", "version) echo >>"+asked+"; ", 1)
	x := &Store{path: filepath.Join(dir, "tidal"), args: []string{"tidal", "serve"}, environ: os.Environ()}
	for _, path := range []string{x.path, x.previous()} {
		if err := os.WriteFile(path, []byte(a), 0o755); err != nil {
			t.Fatal(err)
		}
	}
	for range 3 {
		list, err := x.List(t.Context())
		if err != nil || list.Installed == nil || list.Installed.Version != "1.0" || list.Previous == nil || list.Previous.Version != "1.0" {
			t.Fatalf("%+v, %v", list, err)
		}
	}
	wantFile(t, asked, "\n")
}

func TestSlowBinaryIsReportedAsTimeout(t *testing.T) {
	x := &Store{path: filepath.Join(t.TempDir(), "tidal"), args: []string{"tidal", "serve"}, environ: os.Environ()}
	if err := os.WriteFile(x.path, []byte("#!/bin/sh\nexec sleep 60\n"), 0o755); err != nil {
		t.Fatal(err)
	}
	x.mu.running = "another binary"
	ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
	defer cancel()
	if _, err := x.Check(ctx, ""); err == nil || !strings.HasPrefix(err.Error(), "the binary did not finish in time") {
		t.Error(err)
	}
}

var (
	oldScript = script("1.0", 0)
	newScript = script("1.1", 0)
)

func mustSucceed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// storeBeforeUpgrade returns a store in which oldScript is installed, and newScript is staged.
func storeBeforeUpgrade(t *testing.T) *Store {
	t.Helper()
	store := &Store{path: filepath.Join(t.TempDir(), "tidal")}
	mustSucceed(t, os.WriteFile(store.path, []byte(oldScript), 0o755))
	mustSucceed(t, os.WriteFile(store.staged(sumOf(newScript)), []byte(newScript), 0o755))
	return store
}

func TestInstallationRepairsANodeWhoseBinaryWasDeleted(t *testing.T) {
	store := storeBeforeUpgrade(t)
	mustSucceed(t, os.Rename(store.path, store.previous()))

	mustSucceed(t, store.Prepare(sumOf(newScript), sumOf(newScript)))
	mustSucceed(t, store.Install(sumOf(newScript)))
	wantFile(t, store.path, newScript)
	wantFile(t, store.previous(), oldScript)
}

func TestBinaryIsNotReplacedUnlessItCanBeKeptAsThePreviousOne(t *testing.T) {
	store := storeBeforeUpgrade(t)
	mustSucceed(t, store.Prepare(sumOf(newScript), sumOf(newScript)))
	mustSucceed(t, os.Mkdir(store.previous(), 0o700)) // No file can be renamed over a folder.

	if err := store.Install(sumOf(newScript)); err == nil {
		t.Error("the installation reports success")
	}
	wantFile(t, store.path, oldScript)
}

// Each upload removes the other staged binaries at its end, so two of them could remove each other.
func TestSecondUploadIsRefusedWhileTheFirstIsUnderWay(t *testing.T) {
	store := storeBeforeUpgrade(t)
	content, sender := io.Pipe()
	firstResult := make(chan error)
	go func() {
		_, err := store.Stage(t.Context(), sumOf(newScript), content)
		content.Close()
		firstResult <- err
	}()
	_, err := io.WriteString(sender, "#!")
	mustSucceed(t, err)

	_, err = store.Stage(t.Context(), sumOf(oldScript), strings.NewReader(oldScript))
	if api.CodeOf(err) != api.CodeConflict {
		t.Errorf("the second upload ends with %v, want a conflict", err)
	}

	sender.CloseWithError(io.ErrUnexpectedEOF)
	if err = <-firstResult; !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("the first upload was cut off, but ends with %v", err)
	}
}

func TestBinaryThatIsTooOldIsNotStaged(t *testing.T) {
	store := &Store{path: filepath.Join(t.TempDir(), "tidal"), args: []string{"tidal", "serve"}, environ: os.Environ()}
	old := script("v0.7.0", 0)

	_, err := store.Stage(t.Context(), sumOf(old), strings.NewReader(old))
	if err == nil || !strings.Contains(err.Error(), "the binary is v0.7.0") {
		t.Errorf("the error is %v", err)
	}
}
