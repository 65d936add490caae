package binaries

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/files"
)

// staleUploadAge is the idle time after which a partial upload counts as abandoned. A younger
// file may belong to another node that shares the path.
const staleUploadAge = time.Hour

// Uploads are written in chunks with pauses, at 32 MiB/s at most, to leave the disk to the database.
const (
	uploadChunk = 1 << 20
	uploadPause = time.Second / 32
)

// Store manages the node's binary and its replacements. All are in one directory, and are
// named after the path that started the process:
//
//	tidal                    installed: run by a restart and by the supervisor
//	tidal.previous           the last intact binary that was installed before
//	.tidal.staged-SHA256     uploaded, or kept as the way back; not installed
//	.tidal.sending-RANDOM    an upload in progress
//	.tidal.next              prepared for the next restart
//	.tidal.kept              a link to the installed binary; becomes tidal.previous
//	.tidal.trial-NODE-HASH   the folder of a trial; see Trials
//
// A binary is replaced by a rename, so the path always holds a complete file. A symbolic link
// is replaced, not its target. Nodes that were started by the same path share these files.
type Store struct {
	path    string // absolute
	args    []string
	environ []string
	version string
	levels  api.Levels
	link    func(from, to string) error // nil: os.Link

	intactTimeout time.Duration // Tests set it to shorten the check of isIntact. 0 means checkTimeout.

	trialBinary string // the path of the running binary if it was started on trial, or ""

	uploading sync.Mutex // held by Stage
	preparing sync.Mutex // held by Prepare
	mu        struct {
		sync.Mutex
		running  string                 // hash of this process's binary
		hashes   map[string]cachedHash  // by path
		releases map[string]api.Release // cached output of `version`, by hash
	}
}

// New returns the store of the binary at an absolute path. Other binaries are checked with the arguments and the
// environment of this process.
func New(path string, args, environ []string, version string, levels api.Levels) *Store {
	return &Store{path: path, args: args, environ: environ, version: version, levels: levels}
}

// cachedHash is a cached hash with the identity of its file.
type cachedHash struct {
	info fs.FileInfo
	sum  string
}

func (b *Store) previous() string { return b.path + ".previous" }

// hidden returns the path of a hidden file beside the binary.
func (b *Store) hidden(what string) string {
	dir, name := filepath.Split(b.path)
	return dir + "." + name + "." + what
}

func (b *Store) staged(sum string) string { return b.hidden("staged-" + sum) }

// hiddenFiles returns the hidden files with the given prefix.
func (b *Store) hiddenFiles(what string) ([]string, error) {
	return filepath.Glob(escapeGlob(b.hidden(what)) + "*")
}

// hash returns the SHA-256 of a file, "" if there is none. A file at the node's path that nobody may
// execute counts as none, so that an installation replaces it even if it has the same content.
func (b *Store) hash(path string) (string, error) {
	if path == b.path && lacksExecutePermission(path) {
		return "", nil
	}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	sum, err := b.hashOf(path, f)
	return sum, errors.Join(err, f.Close())
}

func lacksExecutePermission(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().Perm()&0o111 == 0
}

func (b *Store) hashOf(path string, f *os.File) (string, error) {
	info, err := f.Stat()
	if err != nil {
		return "", err
	}

	sum, known := b.lookupHash(info)
	if !known {
		h := sha256.New()
		if _, err = io.Copy(h, f); err != nil {
			return "", err
		}
		sum = hex.EncodeToString(h.Sum(nil))
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.hashes == nil {
		b.mu.hashes = map[string]cachedHash{}
	}
	b.mu.hashes[path] = cachedHash{info, sum}
	return sum, nil
}

// lookupHash returns the cached hash of an unchanged file, even after a rename.
func (b *Store) lookupHash(info fs.FileInfo) (sum string, known bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, h := range b.mu.hashes {
		if isUnchanged(h.info, info) {
			return h.sum, true
		}
	}
	return "", false
}

// isUnchanged reports whether two descriptions are of the same file, with no write in between.
func isUnchanged(before, now fs.FileInfo) bool {
	return os.SameFile(before, now) && before.Size() == now.Size() && before.ModTime().Equal(now.ModTime())
}

// running returns the hash of the running binary, even if its path holds another file by now.
func (b *Store) running() (string, error) {
	b.mu.Lock()
	sum := b.mu.running
	b.mu.Unlock()
	if sum != "" {
		return sum, nil
	}
	sum, err := b.hash(b.ownExecutable())
	if err != nil {
		return "", fmt.Errorf("hash the running binary: %w", err)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mu.running = sum
	return sum, nil
}

// ownExecutable returns a path of the running binary.
func (b *Store) ownExecutable() string {
	const own = "/proc/self/exe" // works for a deleted file too
	if _, err := os.Stat(own); err != nil {
		return b.path
	}
	return own
}

// find returns the path of the binary with that hash.
func (b *Store) find(sum string) (string, error) {
	for _, path := range []string{b.path, b.previous(), b.staged(sum), b.trialBinary} {
		got, err := b.hash(path)
		if err != nil {
			return "", err
		}
		if got == sum {
			return path, nil
		}
	}
	return "", &api.Error{
		Code: api.CodeNotFound, Message: fmt.Sprintf("there is no binary %.12s beside %s", sum, b.path),
		Hint: "send it: tidal roll stage --binary FILE",
	}
}

// Check implements node.Program.
func (b *Store) Check(ctx context.Context, sum string) (api.Program, error) {
	path := b.path
	if sum != "" {
		var err error
		if path, err = b.find(sum); err != nil {
			return api.Program{}, err
		}
	}
	return b.verify(ctx, path)
}

// verify describes a binary and checks that it could start as this node.
func (b *Store) verify(ctx context.Context, path string) (api.Program, error) {
	p, err := b.describe(ctx, path)
	if err != nil {
		return p, err
	}
	if err = api.CheckBinaryRelease(p.Version); err != nil {
		return p, err
	}
	return p, checkProgram(ctx, path, b.args, b.environ)
}

// describe returns the hash and the release of a binary.
func (b *Store) describe(ctx context.Context, path string) (api.Program, error) {
	p := api.Program{Path: path}
	var err error
	if p.SHA256, err = b.hash(path); err != nil {
		return p, err
	}
	if p.SHA256 == "" && lacksExecutePermission(path) {
		return p, fmt.Errorf("%s is not executable: %w", path, fs.ErrPermission)
	}
	if p.SHA256 == "" {
		return p, fmt.Errorf("there is no file %s", path)
	}

	if known, is := b.cachedRelease(p.SHA256); is {
		p.Release = known
		return p, nil
	}

	answer, err := runProgram(ctx, path, b.environ, "version", "-o", "json")
	if errors.Is(err, errCheckTimeout) || errors.Is(err, context.Canceled) {
		return p, err
	}
	if err != nil {
		if at, ok := errors.AsType[*fs.PathError](err); ok {
			err = at.Err // the temporary path means nothing to the sender
		}
		return p, fmt.Errorf("the binary does not run on this machine (%s/%s): %w", runtime.GOOS, runtime.GOARCH, err)
	}
	if err = json.Unmarshal(answer, &p.Release); err != nil || p.Version == "" {
		return p, fmt.Errorf("the binary is not tidal: `version -o json` prints %.100q", answer)
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.releases == nil {
		b.mu.releases = map[string]api.Release{}
	}
	b.mu.releases[p.SHA256] = p.Release
	return p, nil
}

// cachedRelease returns the release of the running binary or of one described earlier, which
// saves starting a process.
func (b *Store) cachedRelease(sum string) (r api.Release, is bool) {
	if own, err := b.running(); err == nil && own == sum {
		return b.release(), true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	r, is = b.mu.releases[sum]
	return r, is
}

// release describes the running binary.
func (b *Store) release() api.Release {
	return api.Release{Version: b.version, Go: runtime.Version(), OS: runtime.GOOS, Arch: runtime.GOARCH, Levels: b.levels, Trials: true}
}

// List implements node.Program.
func (b *Store) List(ctx context.Context) (api.Programs, error) {
	sum, err := b.running()
	if err != nil {
		return api.Programs{}, err
	}

	list := api.Programs{Staged: []api.Program{}}
	list.Running = api.Program{SHA256: sum, Path: b.path, Release: b.release()}
	list.Installed = b.describeIfPresent(ctx, b.path)
	list.Previous = b.describeIfPresent(ctx, b.previous())

	paths, err := b.hiddenFiles("staged-")
	if err != nil {
		return list, err
	}
	for _, path := range paths {
		if p := b.describeIfPresent(ctx, path); p != nil {
			list.Staged = append(list.Staged, *p)
		}
	}
	return list, nil
}

// escapeGlob escapes a path for filepath.Glob.
func escapeGlob(path string) string {
	return strings.NewReplacer(`\`, `\\`, "*", `\*`, "?", `\?`, "[", `\[`).Replace(path)
}

// describeIfPresent describes a binary, or returns nil if the file is missing.
func (b *Store) describeIfPresent(ctx context.Context, path string) *api.Program {
	p, err := b.describe(ctx, path)
	if err != nil && p.SHA256 == "" {
		if _, gone := os.Stat(path); errors.Is(gone, fs.ErrNotExist) {
			return nil
		}
	}
	if err != nil {
		p.Problem = err.Error()
	}
	return &p
}

// Stage implements node.Program.
func (b *Store) Stage(ctx context.Context, sum string, content io.Reader) (api.Program, error) {
	if !b.uploading.TryLock() {
		return api.Program{}, &api.Error{Code: api.CodeConflict, Message: "another binary is being sent to this node", Hint: "try again after that upload"}
	}
	defer b.uploading.Unlock()

	if err := b.dropStaleUploads(); err != nil {
		return api.Program{}, err
	}
	p, err := b.receive(ctx, sum, content)
	if err != nil {
		return p, err
	}
	return p, b.dropStaged(sum)
}

// receive stages an upload that has the announced hash and can run this node. The checks
// precede the rename, which shows the file to other nodes that share the path.
func (b *Store) receive(ctx context.Context, sum string, content io.Reader) (p api.Program, err error) {
	h := sha256.New()
	err = b.write(io.TeeReader(content, h), b.staged(sum), func(path string) (err error) {
		if got := hex.EncodeToString(h.Sum(nil)); got != sum {
			return &api.Error{Code: api.CodeBadRequest, Message: fmt.Sprintf("the uploaded binary is %.12s, but %.12s was announced", got, sum)}
		}
		p, err = b.verify(ctx, path)
		p.Path = b.staged(sum)
		return err
	})
	return p, err
}

// write writes a binary to a temporary file, and renames it once it is complete and approved.
func (b *Store) write(content io.Reader, to string, approve func(path string) error) error {
	f, err := files.NewDraft(filepath.Dir(b.path), filepath.Base(b.hidden("sending-*")))
	if err != nil {
		return notWritable(b.path, err)
	}
	if err = copyThrottled(f.File, content); err == nil {
		err = f.Chmod(0o755)
	}
	if err = errors.Join(err, f.Sync(), f.Close()); err == nil {
		err = approve(f.Name())
	}
	return f.Finish(to, err)
}

// copyThrottled copies and syncs chunk by chunk. One large write and sync would delay client
// requests and the database on the same disk.
func copyThrottled(to *os.File, from io.Reader) error {
	for {
		switch _, err := io.CopyN(to, from, uploadChunk); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if err := to.Sync(); err != nil {
			return err
		}
		time.Sleep(uploadPause)
	}
}

// notWritable returns the error for a directory that takes no new binary.
func notWritable(path string, err error) error {
	return &api.Error{
		Code: api.CodeConflict, Message: fmt.Sprintf("no binary can be put beside %s: %v", path, err),
		Hint: "keep the binary in a directory that the node's user can write to; or install the new binary yourself, and roll with --upgrade-to",
	}
}

// dropStaleUploads removes abandoned partial uploads.
func (b *Store) dropStaleUploads() error {
	paths, err := b.hiddenFiles("sending-")
	for _, path := range paths {
		if info, statErr := os.Stat(path); statErr == nil && time.Since(info.ModTime()) > staleUploadAge {
			err = errors.Join(err, remove(path))
		}
	}
	if err != nil {
		return notWritable(b.path, err)
	}
	return nil
}

// dropStaged removes all staged binaries except the one with the given hash.
func (b *Store) dropStaged(but string) error {
	paths, err := b.hiddenFiles("staged-")
	for _, path := range paths {
		if path != b.staged(but) {
			err = errors.Join(err, remove(path))
		}
	}
	return err
}

// Prepare implements node.Program.
func (b *Store) Prepare(sum, checked string) error {
	if sum == "" {
		return b.checkUnchanged(checked)
	}

	b.preparing.Lock()
	defer b.preparing.Unlock()
	from, err := b.find(sum)
	if err != nil || from == b.path {
		return err
	}

	if err = errors.Join(b.linkOrCopy(from, b.hidden("next")), b.keepInstalled()); err != nil {
		return notWritable(b.path, err)
	}
	return nil
}

// checkUnchanged returns an error if the installed binary has changed since its check.
func (b *Store) checkUnchanged(checked string) error {
	now, err := b.hash(b.path)
	if err == nil && now != checked {
		err = fmt.Errorf("%s has changed since it was checked: it was %.12s, and is %.12s", b.path, checked, now)
	}
	return err
}

// linkOrCopy makes a hard link to a binary, unless the target has the same content. It falls
// back to a copy: most systems forbid links to another user's file.
func (b *Store) linkOrCopy(from, to string) error {
	want, err := b.hash(from)
	if err == nil && want == "" {
		err = fmt.Errorf("there is no file %s", from)
	}
	if err != nil {
		return err
	}

	if got, err := b.hash(to); err != nil || got == want {
		return err
	}
	if err := remove(to); err != nil {
		return err
	}

	link := os.Link
	if b.link != nil {
		link = b.link
	}
	if link(from, to) == nil {
		return nil
	}
	return b.duplicate(from, to)
}

// duplicate copies a file, or recreates a symbolic link.
func (b *Store) duplicate(from, to string) error {
	if leads, err := os.Readlink(from); err == nil {
		return os.Symlink(leads, to)
	}
	return b.copyContent(from, to)
}

// copyContent copies a file, or the file to which a symbolic link leads.
func (b *Store) copyContent(from, to string) error {
	f, err := os.Open(from)
	if err != nil {
		return err
	}
	return errors.Join(b.write(f, to, func(string) error { return nil }), f.Close())
}

// Install implements node.Program.
func (b *Store) Install(sum string) error {
	if sum == "" {
		return nil
	}
	return b.installFrom(b.hidden("next"), sum)
}

// installFrom renames a prepared binary to the node's path, and keeps the binary that was there.
func (b *Store) installFrom(next, sum string) error {
	replaced, err := b.hash(b.path)
	if err != nil || replaced == sum {
		return err
	}

	prepared, err := b.hash(next)
	if err != nil {
		return err
	}
	if prepared != sum {
		return fmt.Errorf("%s is not %.12s: it has changed since it was prepared", next, sum)
	}

	// The previous binary is put in place first, so that the way back exists before the path changes.
	err = b.makeKeptPrevious()
	if err == nil {
		err = os.Rename(next, b.path)
	}
	if err != nil {
		return notWritable(b.path, err)
	}
	if err = files.SyncDir(filepath.Dir(b.path)); err != nil {
		return fmt.Errorf("sync the folder of %s: %w", b.path, err)
	}

	return errors.Join(remove(b.hidden("kept")), remove(b.hidden("next")), remove(b.staged(sum)))
}

// remove removes a file if it exists.
func remove(path string) error {
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
