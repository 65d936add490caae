package recipe

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

const (
	// holderTimeout limits the wait for the lock on PATH.holder, which readers take briefly.
	holderTimeout = 5 * time.Second
	// lockTimeout limits the wait for another process's change of the journal, which normally takes
	// milliseconds.
	lockTimeout = 10 * time.Second
)

// BusyError is returned when another process does not release a lock that is normally held only
// briefly. That process is probably suspended.
type BusyError struct {
	Path string // the path of the lock file
	For  time.Duration
}

// Error implements error.
func (e *BusyError) Error() string { return fmt.Sprintf("another process has held it for %s", e.For) }

// ExitCode implements fault.Coded.
func (*BusyError) ExitCode() fault.Code { return fault.Locked }

// Advice implements fault.Advised.
func (e *BusyError) Advice() string {
	return "the lock's holder is suspended or hangs: `fuser " + e.Path + "` names the process; resume it (kill -CONT) or end it"
}

// Is matches context.DeadlineExceeded, so that callers retry.
func (*BusyError) Is(target error) bool { return target == context.DeadlineExceeded }

// File is a journal in a local file, which operators on other machines cannot see. There are two
// lock files next to the journal's PATH. The lock on PATH.lock serializes changes. The process that
// runs a roll keeps PATH.holder locked, so that other processes notice at once if it dies.
type File struct {
	path string
	// target is path with its symbolic links resolved. The lock files are named after it.
	target string
	holder *os.File // open while this process holds a roll
}

// OpenFile returns the journal at path. It writes nothing, so even a user without write permission
// can inspect a cluster. The first roll creates the file and its folder.
func OpenFile(path string) (*File, error) {
	if _, err := os.Stat(filepath.Dir(path) + "/."); errors.Is(err, syscall.ENOTDIR) {
		return nil, fmt.Errorf("find the folder of the journal: %w", err)
	}
	target, _ := files.Resolve(path) // reading or writing the journal reports the error
	return &File{path: path, target: cmp.Or(target, path)}, nil
}

// String names the journal.
func (f *File) String() string { return f.path }

// Close releases the lock on PATH.holder, if this process holds it.
func (f *File) Close() {
	if f.holder != nil {
		_ = files.Unlock(f.holder) // no write is pending
		f.holder = nil
	}
}

// maxJournal is the size limit of a journal, in bytes. A journal keeps only the last rolls.
const maxJournal = 64 << 20

func (f *File) read() (*history, error) {
	// Accept only a regular file, because reading a pipe would block.
	if info, err := os.Stat(f.path); err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("read the journal %s: it is not a regular file", f.path)
	}
	text, err := files.ReadLimited(f.path, maxJournal)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read the journal: %w", err)
	}
	b, err := readHistory(text)
	if err != nil {
		return nil, fmt.Errorf("read the journal %s: %w", f.path, err)
	}
	return b, nil
}

// Rolls lists the last rolls, the newest first.
func (f *File) Rolls(context.Context) ([]api.Roll, error) {
	b, err := f.read()
	if err != nil {
		return nil, err
	}
	return b.list(), nil
}

// Roll returns the roll with that id, or the newest roll if id is 0.
func (f *File) Roll(_ context.Context, id uint64) (api.Roll, error) {
	b, err := f.read()
	if err != nil {
		return api.Roll{}, err
	}
	r, err := b.roll(id)
	if err != nil {
		return api.Roll{}, err
	}
	if r.Status == api.RollRunning {
		r.Silent = f.silence()
	}
	return *r, nil
}

// silence returns how long the roll's operator has been silent, in milliseconds. That is 0 while
// the operator's process runs. Afterwards it is the time since the journal's last change, but at
// least api.RollSilence, so that another operator may take over at once.
func (f *File) silence() *int64 {
	var silent time.Duration
	if alive, _ := f.Holder(); !alive {
		silent = api.RollSilence
		if info, err := os.Stat(f.path); err == nil {
			silent = max(silent, time.Since(info.ModTime()))
		}
	}
	ms := silent.Milliseconds()
	return &ms
}

// ChangeRoll implements roll.Journal. The change is synced before it returns.
func (f *File) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error) {
	mutex, err := f.lock(ctx)
	if err != nil {
		return api.Roll{}, err
	}
	defer func() { _ = files.Unlock(mutex) }() // nothing was written to it

	journal, err := f.read()
	if err != nil {
		return api.Roll{}, err
	}

	// If no roll is running, any lock on PATH.holder was left behind by an interrupted unlock, and
	// may be broken.
	noneIsRunning := journal.last() == nil || journal.last().Status != api.RollRunning
	r, err := journal.change(time.Now().UTC(), a, id, &c, f.Holder)
	if err != nil {
		return r, err
	}
	if a == api.RollStart || a == api.RollTake {
		if err = f.hold(ctx, c.By, c.Force || noneIsRunning); err != nil {
			return r, err
		}
	}
	if a == api.RollRenew {
		// A renewal needs no write, because the lock on PATH.holder already shows that the operator
		// is alive.
		return r, nil
	}

	text, err := journal.text()
	if err == nil {
		err = files.Replace(f.path, text, files.Private)
	}
	if err != nil {
		return r, fmt.Errorf("write the journal: %w", err)
	}

	switch a { //nolint:exhaustive // the other actions do not release the lock
	case api.RollEnd:
		f.Close()
	case api.RollUnlock:
		err = f.breakLock()
	}
	return r, err
}

// breakLock removes PATH.holder. A process that has locked the removed file then no longer blocks
// anyone.
func (f *File) breakLock() error {
	if err := os.Remove(f.target + ".holder"); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("take the lock: %w", err)
	}
	return nil
}

// lock takes the lock for changing the journal.
func (f *File) lock(ctx context.Context) (*os.File, error) {
	if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
		return nil, fmt.Errorf("make the folder of the journal: %w", err)
	}
	mutex, err := os.OpenFile(f.target+".lock", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, fmt.Errorf("lock the journal: %w", err)
	}
	if err = awaitLock(ctx, mutex, lockTimeout); err != nil {
		return nil, errors.Join(fmt.Errorf("lock the journal: %w", err), mutex.Close())
	}
	return mutex, nil
}

// awaitLock locks file. It returns a *BusyError if the lock does not become free within the given
// time.
func awaitLock(ctx context.Context, file *os.File, most time.Duration) error {
	err := files.Lock(file, most, ctx.Done())
	if !errors.Is(err, files.ErrLocked) {
		return err
	}
	cause := context.Cause(ctx)
	if cause == nil {
		cause = &BusyError{Path: file.Name(), For: most}
	}
	return fmt.Errorf("%s: %w", file.Name(), cause)
}

// Holder reports whether another process holds the newest roll and is still running. who describes
// the holder. If f itself holds the roll, alive is false.
func (f *File) Holder() (alive bool, who string) {
	if f.holder != nil {
		return false, "this process" // a process may take over its own roll
	}
	held, err := os.OpenFile(f.target+".holder", os.O_RDWR, 0)
	if err != nil {
		return false, "unknown process"
	}
	defer func() { _ = held.Close() }() // nothing was written to it
	b := make([]byte, 256)
	n, _ := held.ReadAt(b, 0) // the description is optional
	who = "process " + strings.TrimSpace(string(b[:n]))
	return files.IsLocked(held), who
}

// hold locks PATH.holder to show that this process runs the roll. With force, it takes the lock
// even from a running process. The caller has locked PATH.lock, so only processes that read the
// journal can compete for PATH.holder.
func (f *File) hold(ctx context.Context, by string, force bool) error {
	if f.holder != nil {
		return nil
	}
	if force {
		if err := f.breakLock(); err != nil {
			return err
		}
	}
	h, err := os.OpenFile(f.target+".holder", os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return fmt.Errorf("take the lock: %w", err)
	}
	err = awaitLock(ctx, h, holderTimeout)
	if err == nil {
		text := fmt.Sprintf("%d of %s, since %s", os.Getpid(), by, time.Now().UTC().Format(time.RFC3339))
		err = errors.Join(h.Truncate(0), writeAt(h, text))
	}
	if err != nil {
		return errors.Join(fmt.Errorf("take the lock: %w", err), h.Close())
	}
	f.holder = h
	return nil
}

func writeAt(f *os.File, text string) error {
	_, err := f.WriteAt([]byte(text), 0)
	return err
}
