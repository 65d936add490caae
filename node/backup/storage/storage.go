package storage

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// Storage is the access of a command to its backups.
type Storage struct {
	Buckets    bucket.Options
	Identities archive.Identities
	Newest     bool // See archive.OpenOptions.
	Stdin      io.Reader
	Stdout     io.Writer
	Notes      phrase.Notes
}

var errDeleted = errors.New("it was deleted: the bucket has versioning, and delete markers hide the objects")

// OpenArchive returns the archive that the arguments name, or nil if they name files.
func (s *Storage) OpenArchive(ctx context.Context, locations []string) (*archive.Archive, error) {
	location := locations[0]
	if info, err := os.Stat(location); len(locations) > 1 || (!bucket.IsURL(location) && (err != nil || !info.IsDir())) {
		return nil, nil //nolint:nilerr // opening the file says what is wrong
	}
	found, err := s.ListArchive(ctx, location)
	if bucket.IsURL(location) && s.namesObject(ctx, location, err) {
		return nil, nil
	}
	return found, err
}

// ListArchive opens the archive at a location, and explains why there is none.
func (s *Storage) ListArchive(ctx context.Context, location string) (*archive.Archive, error) {
	store, err := bucket.Open(pathToRead(location), s.Buckets)
	if err != nil {
		return nil, Explain(err)
	}
	found, err := archive.Open(ctx, store, archive.OpenOptions{Now: time.Now(), Newest: s.Newest})
	switch {
	case errors.Is(err, archive.ErrNoArchive) && bucket.IsDeleted(ctx, store, archive.IsObjectName):
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %w", location, errDeleted)), "remove the markers before the old versions expire; docs/reference/backups.md#get-a-deleted-archive-back has the commands")
	case errors.Is(err, archive.ErrNoArchive):
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %w", location, err)), "`tidal backup run` writes one; name the same bucket and prefix, or the same directory")
	case errors.Is(err, archive.ErrSeveralClusters):
		return nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: %w", location, err)), "name one of them, as "+strings.TrimSuffix(location, "/")+"/ID")
	}
	return found, Explain(err)
}

// pathToRead lets a path that exists pass bucket.CheckLocal, so that a backup under a misleading name can be read.
func pathToRead(location string) string {
	if _, err := os.Stat(location); err == nil && !bucket.IsURL(location) && bucket.CheckLocal(location) != nil {
		return "./" + location
	}
	return location
}

// namesObject reports whether a URL is to be read as one backup. listed is the result of listing it as an archive, which
// credentials that may only read cannot do.
func (s *Storage) namesObject(ctx context.Context, location string, listed error) bool {
	empty := errors.Is(listed, archive.ErrNoArchive)
	if !empty && !errors.Is(listed, errDeleted) && !errors.Is(listed, bucket.ErrRefused) {
		return false
	}
	store, name, err := s.openObject(location)
	if err != nil {
		return false
	}
	body, err := store.Get(ctx, name)
	if err == nil {
		_, err = io.CopyN(io.Discard, body, 1) // SeaweedFS serves a folder as an empty object
		_ = body.Close()                       // it was only read
	}
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, io.EOF) {
		return false
	}
	return empty || err == nil || errors.Is(err, bucket.ErrCold)
}

// OpenChain reads and verifies backups. Without needsRows, their rows cannot be read afterwards. The caller closes the chain.
func (s *Storage) OpenChain(ctx context.Context, locations []string, needsRows bool) (backup.Chain, error) {
	var files backup.Chain
	for _, location := range locations {
		f, err := untilInterrupted(ctx, func() (*backup.File, error) { return s.openBackup(ctx, location, needsRows) })
		if err != nil {
			files.Close()
			if ctx.Err() != nil || errors.Is(err, backup.ErrNoRoom) {
				return nil, Explain(err)
			}
			return nil, fault.WithCode(fault.Config, Explain(err))
		}

		if f.Trailing > 0 {
			s.Notes.Notef("%s: the backup is whole; the %s after its end are ignored", f.Name, bytesize.Text(f.Trailing))
		}
		files = append(files, f)
	}
	return files, nil
}

// backupReader is backup.OpenStream for a command that needs the rows, and backup.Verify for another.
type backupReader func(ctx context.Context, name string, r io.Reader) (*backup.File, error)

// openBackup reads the backup at a path, at a URL or in stdin.
func (s *Storage) openBackup(ctx context.Context, location string, needsRows bool) (*backup.File, error) {
	read := backupReader(backup.Verify)
	if needsRows {
		read = backup.OpenStream
	}
	if NamesStream(location, 0) {
		return s.decrypting(ctx, "stdin", s.Stdin, read)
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

func (s *Storage) openInput(ctx context.Context, location string) (io.ReadCloser, error) {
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

// openObject returns the store of the folder that has a file or an object, and its name there.
func (s *Storage) openObject(location string) (bucket.Store, string, error) {
	if !bucket.IsURL(location) {
		folder, name := filepath.Split(location) // it keeps a leading ./
		store, err := bucket.Open(folder, s.Buckets)
		return store, name, err
	}
	scheme, rest, _ := strings.Cut(location, "://")
	folder, name := path.Split(rest)
	if folder == "" || name == "" {
		return nil, "", fault.Usagef("%s names no object, as s3://BUCKET/full.gz does", location)
	}
	store, err := bucket.Open(scheme+"://"+folder, s.Buckets)
	return store, name, err
}

func (s *Storage) decrypting(ctx context.Context, name string, in io.Reader, read backupReader) (*backup.File, error) {
	if isPlainFile(in) {
		return read(ctx, name, in)
	}
	plain, err := s.Identities.Decrypt(in)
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

// NamesStream reports whether a path stands for the standard stream with a descriptor, 0 or 1. Its device cannot be
// opened if the stream is a socket, and a container may lack it.
func NamesStream(location string, descriptor int) bool {
	return slices.Contains([]string{
		"-", []string{"/dev/stdin", "/dev/stdout"}[descriptor], fmt.Sprint("/dev/fd/", descriptor), fmt.Sprint("/proc/self/fd/", descriptor),
	}, location)
}

// IsStream reports whether a path is a pipe, a character device or an inherited descriptor.
func IsStream(location string) bool {
	if dir := filepath.Dir(location); dir == "/dev/fd" || dir == "/proc/self/fd" {
		return true
	}
	info, err := os.Stat(location)
	return err == nil && info.Mode()&(fs.ModeNamedPipe|fs.ModeCharDevice) != 0
}

// interruptGrace is the time in which work that does not wait for a pipe notices an interrupt.
const interruptGrace = 200 * time.Millisecond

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
