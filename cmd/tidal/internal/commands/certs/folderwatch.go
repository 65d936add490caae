package certs

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/files"
	"tidal/node/kit/sleep"
	"tidal/pki/certrules"
)

// execTimeout keeps a command that hangs from stopping the renewals.
const execTimeout = 5 * time.Minute

// folderWatch runs the --exec command when a folder's certificate or bundle has changed, whichever
// process changed it. After the command succeeds, a hash of those files is stored in the folder. If
// it fails, the old hash stays, so a later run of tidal tries again.
type folderWatch struct {
	a            *app
	folder       client.Folder
	command      string // may be ""
	notifiedHash string // hash of the files when the command last succeeded
}

func newFolderWatch(a *app, folder client.Folder, command string) *folderWatch {
	f := &folderWatch{a: a, folder: folder, command: command}
	if command == "" {
		return f
	}
	f.notifiedHash = string(readRegular(f.hashFile()))
	if f.notifiedHash == "" {
		f.remember(f.publicFiles())
	}
	return f
}

// hashFile returns the path of the file that stores notifiedHash. Each --exec command has a
// separate file.
func (f *folderWatch) hashFile() string {
	return filepath.Join(f.folder.Dir, fmt.Sprintf(".exec-%.8x", sha256.Sum256([]byte(f.command))))
}

func (f *folderWatch) remember(seen string) {
	f.notifiedHash = seen
	// The error is ignored. The folder may not exist yet, and if the disk is full, no new
	// certificate can be stored either.
	_ = files.Replace(f.hashFile(), []byte(seen), files.Public)
}

// publicFiles returns the hash of the certificate and the bundle.
func (f *folderWatch) publicFiles() string {
	content := slices.Concat(readRegular(filepath.Join(f.folder.Dir, certrules.CertFile)), readRegular(filepath.Join(f.folder.Dir, certrules.BundleFile)))
	return fmt.Sprintf("%x\n", sha256.Sum256(content))
}

// readRegular returns the content of a file, or nil if the file is missing or is not a regular
// file. Reading a pipe, for example, could block for ever.
func readRegular(path string) []byte {
	if info, err := os.Stat(path); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	// The error is ignored, because the renewal reports unreadable files.
	text, _ := files.ReadLimited(path, api.MaxTrust)
	return text
}

// notify runs the command if the files have changed since it last succeeded.
func (f *folderWatch) notify(ctx context.Context) error {
	now := f.publicFiles()
	if f.command == "" || now == f.notifiedHash {
		return nil
	}
	f.remember(f.notifiedHash) // store it again, in case the folder did not exist before
	ctx, cancel := context.WithTimeout(ctx, execTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", "-c", f.command) //nolint:gosec // the user's own command
	cmd.Stdout = f.a.Stderr
	cmd.Stderr = f.a.Stderr
	cmd.WaitDelay = time.Second
	if err := cmd.Run(); err != nil && !errors.Is(err, exec.ErrWaitDelay) {
		return fmt.Errorf("the certificate is stored, but --exec failed, and is repeated by the next run: %w", err)
	}
	f.remember(now)
	return nil
}

// run keeps renewing the folder's certificate until ctx ends, and prints each change of state once.
// held and err are the results of the first attempt, which the caller has made.
func (f *folderWatch) run(ctx context.Context, held client.Credentials, err error) error {
	var state, problem string
	for {
		if now := heldText(f.folder.Dir, &held); held.Identity != "" && now != state {
			state = now
			f.a.Notef("%s", state)
		}
		switch err = errors.Join(err, f.notify(ctx)); {
		case ctx.Err() != nil:
			return nil //nolint:nilerr // a signal is the daemon's usual end
		case err == nil:
			problem = ""
		case err.Error() != problem:
			problem = err.Error()
			f.a.Notef("warning: %s; trying again", problem)
		}
		if !sleep.For(ctx, cmp.Or(held.Interval, time.Minute)) {
			return nil
		}
		held, err = f.folder.Renew(ctx)
	}
}
