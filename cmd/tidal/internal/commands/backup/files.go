package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
)

// interruptGrace is the time in which work that does not wait for a pipe notices an interrupt.
const interruptGrace = 200 * time.Millisecond

// backupReader is backup.OpenStream for a command that needs the rows, and backup.Verify for another.
type backupReader func(ctx context.Context, name string, r io.Reader) (*backup.File, error)

// openBackup reads the backup in stdin if that is not nil, and otherwise the one at a path or a URL.
func (s *storage) openBackup(ctx context.Context, location string, stdin io.Reader, needsRows bool) (*backup.File, error) {
	read := backupReader(backup.Verify)
	if needsRows {
		read = backup.OpenStream
	}
	if stdin != nil {
		return s.decrypting(ctx, "stdin", stdin, read)
	}
	in, err := s.openInput(ctx, location)
	if err != nil {
		return nil, err
	}
	defer func() { _ = in.Close() }() // it was only read
	if needsRows && isPlainFile(in) {
		return backup.Open(ctx, location)
	}
	return s.decrypting(ctx, location, in, read)
}

func (s *storage) openInput(ctx context.Context, location string) (io.ReadCloser, error) {
	if !bucket.IsURL(location) {
		if err := bucket.CheckLocal(pathToRead(location)); err != nil {
			return nil, err
		}
		return os.Open(location)
	}
	store, name, err := s.openObject(location)
	if err != nil {
		return nil, err
	}
	return store.Get(ctx, name)
}

func (s *storage) decrypting(ctx context.Context, name string, in io.Reader, read backupReader) (*backup.File, error) {
	if isPlainFile(in) {
		return read(ctx, name, in)
	}
	plain, err := s.identities.Decrypt(in)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	return read(ctx, name, plain)
}

// isPlainFile reports whether the rest of an input is a regular file that is not encrypted, and so needs no copy.
func isPlainFile(in io.Reader) bool {
	f, ok := in.(*os.File)
	if !ok {
		return false
	}
	if info, err := f.Stat(); err != nil || !info.Mode().IsRegular() {
		return false
	}
	at, err := f.Seek(0, io.SeekCurrent)
	start := make([]byte, len(archive.AgeMagic))
	_, _ = f.ReadAt(start, at) // a short file is not encrypted
	return err == nil && string(start) != archive.AgeMagic
}

// openBackups reads and verifies backups.
func (a *app) openBackups(ctx context.Context, from *storage, paths []string, needsRows bool) (backup.Chain, error) {
	isStdin := func(path string) bool { return namesStream(path, 0) }
	switch i := slices.IndexFunc(paths, isStdin); {
	case i < 0:
	case slices.ContainsFunc(paths[i+1:], isStdin):
		return nil, fault.WithHint(fault.Usagef("stdin is named twice, and holds one backup"), "give the others as files, or as <(COMMAND)")
	case console.IsTerminal(a.Stdin):
		return nil, fault.WithCode(fault.Config, errors.New("stdin is a terminal: pipe a backup into it, or name a file"))
	}
	var files backup.Chain
	for _, path := range paths {
		var stdin io.Reader
		if isStdin(path) {
			stdin = a.Stdin
		}
		f, err := untilInterrupted(ctx, func() (*backup.File, error) { return from.openBackup(ctx, path, stdin, needsRows) })
		if err != nil {
			files.Close()
			if ctx.Err() != nil || errors.Is(err, backup.ErrNoRoom) {
				return nil, backupError(err)
			}
			return nil, fault.WithCode(fault.Config, backupError(err))
		}
		if f.Trailing > 0 {
			a.Notef("%s: the backup is whole; the %s after its end are ignored", f.Name, bytesize.Text(f.Trailing))
		}
		files = append(files, f)
	}
	return files, nil
}

// backupError adds the hint to an error about backup files or their storage.
func backupError(err error) error {
	if explained := storageError(err); explained != nil {
		return explained
	}
	switch {
	case errors.Is(err, backup.ErrChain):
		return fault.WithHint(fault.WithCode(fault.Config, err), "name the full backup first, then its incremental backups, oldest first; `tidal backup list` shows checksums")
	case errors.Is(err, backup.ErrNotBackup):
		return fault.WithHint(err, "`tidal backup create` writes backups; decrypt or unpack the file first if another program has stored it")
	case errors.Is(err, backup.ErrTruncated), errors.Is(err, backup.ErrDamaged):
		return fault.WithHint(err, "fetch the file again, or use another backup")
	case errors.Is(err, backup.ErrSeveral):
		return fault.WithHint(err, "give each backup as an argument of its own; `gzip -dc FILE | csplit -z - '/^{\"tidal_backup\"/' '{*}'` splits a file")
	case errors.Is(err, backup.ErrNoRoom):
		return fault.WithHint(err, "set TMPDIR to a directory with room for it, or give the backup as a file")
	}
	return err
}

// namesStream reports whether a path stands for the standard stream with a descriptor, 0 or 1. Its device cannot be
// opened if the stream is a socket, and a container may lack it.
func namesStream(path string, descriptor int) bool {
	return slices.Contains([]string{
		"-", []string{"/dev/stdin", "/dev/stdout"}[descriptor], fmt.Sprint("/dev/fd/", descriptor), fmt.Sprint("/proc/self/fd/", descriptor),
	}, path)
}

// isStream reports whether a path is a pipe, a character device or an inherited descriptor.
func isStream(path string) bool {
	if dir := filepath.Dir(path); dir == "/dev/fd" || dir == "/proc/self/fd" {
		return true
	}
	info, err := os.Stat(path)
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0
}

// sameFile reports whether two streams lead to the same file or pipe.
func sameFile(a, b io.Writer) bool {
	var infos []fs.FileInfo
	for _, stream := range []io.Writer{a, b} {
		if f, ok := stream.(*os.File); ok {
			if info, err := f.Stat(); err == nil {
				infos = append(infos, info)
			}
		}
	}
	return len(infos) == 2 && os.SameFile(infos[0], infos[1])
}

// untilInterrupted returns the result of work, or the error of ctx. A call that waits for the other end of a pipe cannot
// be cancelled, so work runs in a goroutine, which may last until the process exits.
func untilInterrupted[T backup.Contents | *backup.File](ctx context.Context, work func() (T, error)) (none T, _ error) {
	var result T
	done := make(chan error, 1)
	go func() {
		var err error
		result, err = work()
		done <- err
	}()
	select {
	case err := <-done:
		return result, err
	case <-ctx.Done():
	}
	select {
	case err := <-done:
		return result, err
	case <-time.After(interruptGrace):
		return none, ctx.Err()
	}
}
