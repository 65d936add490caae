//go:build unix

package recovery

import (
	"errors"
	"io/fs"
	"syscall"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/fault"
)

var errNeverJoined = errors.New("its node never joined a cluster, so it holds no data")

const (
	hintNewer = "run the command with the release that the nodes ran, or a newer one"
	hintUser  = "run the command as the node's user, or as root"
)

// readError adds the hint to an error in opening a survivor's directory.
func readError(dir string, err error) error {
	_, newer := errors.AsType[store.NewerError](err)
	hint := "leave " + dir + " out, and name the other survivors; if none can be read, restore a backup"
	switch {
	case errors.Is(err, node.ErrNoDataDirectory):
		hint = "--data takes node.data from the configuration of a surviving node; is its disk mounted?"
	case errors.Is(err, fs.ErrPermission):
		hint = hintUser
	case newer, errors.Is(err, wire.ErrNewer):
		hint = hintNewer
	case errors.Is(err, syscall.EMFILE):
		hint = "raise the limit of open files with `ulimit -n`"
	}
	return &fault.Error{Code: fault.Config, Err: err, Hint: hint}
}

// changeError adds the hint to an error in building or installing the new database.
func changeError(err error) error {
	hint := "remove the cause and run the same command again; the old database is kept"
	switch {
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT), api.CodeOf(err) == api.CodeDiskFull:
		hint = "the first directory needs free space for a second copy of the rows: make room, or copy it to a larger disk, and run the command again"
	case errors.Is(err, fs.ErrPermission):
		hint = hintUser
	case errors.Is(err, syscall.EROFS), errors.Is(err, syscall.EIO):
		hint = "the disk of the first directory takes no writes: copy the directory to another disk, and run the command there"
	}
	return &fault.Error{Code: fault.Config, Err: err, Hint: hint}
}
