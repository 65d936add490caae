//go:build unix

package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"tidal/node"
	"tidal/node/kit/files"
)

// The databases are swapped inside the data directory, because it may be a mount point. The swap takes two renames:
// retire and install. Between them a node refuses to start, because the directory has a format file but no database.
const (
	workFolder = "recovering"
	keptPrefix = "before-recovery-"
)

// Interrupted reports whether a recovery of dir ended between the two renames.
func Interrupted(dir string) bool {
	result, err := identify(dir)
	if err == nil {
		_, err = os.Stat(filepath.Join(result.Kept, node.DataLayout().Database))
	}
	return err == nil
}

// Resume completes a recovery for which Interrupted is true. The error wraps node.ErrLocked if a node runs on dir.
func Resume(dir string) (Result, error) {
	lock, err := node.LockStopped(dir)
	if err != nil {
		return Result{}, changeError(err)
	}
	defer func() { _ = lock.Close() }() // releases the lock
	result, err := identify(dir)
	if err == nil {
		err = displace(dir, result.Kept)
	}
	if err != nil {
		return Result{}, changeError(err)
	}
	return install(dir, result)
}

// displace moves the empty database of a refused start, if any, into kept. An interrupted Resume may have put
// another one there.
func displace(dir, kept string) error {
	db := node.DataLayout().Database
	name := db + ".displaced"
	for n := 2; ; n++ {
		if err := renameIfExists(filepath.Join(dir, db), filepath.Join(kept, name)); !errors.Is(err, fs.ErrExist) {
			return err
		}
		name = fmt.Sprintf("%s.displaced-%d", db, n)
	}
}

// identify reads the identity of the cluster that was built for dir.
func identify(dir string) (Result, error) {
	built, err := node.OpenStopped(filepath.Join(dir, workFolder))
	if err != nil {
		return Result{}, err
	}
	defer func() { _ = built.Close() }() // it was only read
	id, err := built.Identity()
	if err != nil {
		return Result{}, err
	}
	if id.ClusterID == nil {
		return Result{}, errors.New("the new cluster has not formed")
	}
	return Result{Node: id.Node, ClusterID: *id.ClusterID, Kept: filepath.Join(dir, keptPrefix+id.ClusterID.String()[:8])}, nil
}

// retire moves the old database into kept, which becomes a data directory of its own.
func retire(dir, kept string) error {
	layout := node.DataLayout()
	work := filepath.Join(dir, workFolder)
	db := filepath.Join(dir, layout.Database)
	if err := os.Mkdir(kept, 0o700); err != nil {
		return err
	}
	err := errors.Join(os.WriteFile(filepath.Join(kept, layout.Lock), nil, 0o600), copyOwner(db, kept), copyOwner(db, work), files.SyncDir(work), files.SyncDir(dir))
	if err == nil {
		err = os.Rename(db, filepath.Join(kept, layout.Database))
	}
	if err != nil {
		return fmt.Errorf("set the old database aside: %w", err)
	}
	return errors.Join(files.SyncDir(kept), files.SyncDir(dir))
}

// install moves the new format and level files, and then the new database, into the data directory.
// That completes the recovery: later errors become the result's warning.
func install(dir string, result Result) (Result, error) {
	layout := node.DataLayout()
	work := filepath.Join(dir, workFolder)

	// Other users may be able to enter the data directory.
	if err := os.Chmod(filepath.Join(work, layout.Database), 0o700); err != nil && !errors.Is(err, os.ErrNotExist) { //nolint:gosec // It is a folder.
		return Result{}, changeError(fmt.Errorf("install the new database: %w", err))
	}

	for _, name := range append(layout.Notes, layout.Database) {
		if err := renameIfExists(filepath.Join(work, name), filepath.Join(dir, name)); err != nil {
			return Result{}, changeError(fmt.Errorf("install the new database: %w", err))
		}
	}
	if err := files.SyncDir(dir); err != nil {
		result.Warning = "the data directory could not be synced, so run sync before the node starts: " + err.Error()
	} else if err = os.RemoveAll(work); err != nil {
		result.Warning = work + " is not needed any more, and could not be removed: " + err.Error()
	}
	return result, nil
}

// copyOwner gives a tree the owner of model, so that the node's user can open a database
// that root has built.
func copyOwner(model, tree string) error {
	info, err := os.Stat(model)
	if err != nil {
		return err
	}
	owner, ok := info.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	root, err := os.OpenRoot(tree)
	if err != nil {
		return err
	}
	return errors.Join(fs.WalkDir(root.FS(), ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		return root.Lchown(path, int(owner.Uid), int(owner.Gid))
	}), root.Close())
}

func renameIfExists(from, to string) error {
	if err := os.Rename(from, to); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
