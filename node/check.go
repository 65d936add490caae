package node

import (
	"fmt"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/internal/disk/datadir"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// Check returns an error if a node could not start with the configuration c. It checks the
// certificates, write access to the data directory and the data format. It also checks that the
// cluster's feature level is in the range that the last argument gives. If that argument is zero,
// it uses the levels that this release supports.
//
// It uses neither the port, the lock nor the database, so a node may be running on the directory.
func Check(c config.Config, version string, speaks api.Levels) error {
	err := checkKeys(c)
	if err == nil {
		err = datadir.Check(c.Node.Data)
	}
	if transientCause(err) != "" {
		return fmt.Errorf("%w: %w", errWaits, err)
	} else if err != nil {
		return fmt.Errorf("%w: %w", ErrSetup, err)
	}

	if err = store.CheckFormat(vfs.Default, formatFile(c)); err != nil {
		return fmt.Errorf("%w: %w", ErrSetup, err)
	}

	if speaks == (api.Levels{}) {
		speaks = Levels()
	}
	level, known, err := store.ReadNote(vfs.Default, levelFile(c))
	if err == nil && known && !speaks.Speaks(level) {
		// The binary may be one that a roll has only uploaded, so the node need not be running it.
		hint := meta.LevelError(c.Node.ID, version, speaks, level).Hint
		err = fmt.Errorf("this binary is release %s, which supports %s, and the cluster is at level %d: %s", version, speaks, level, hint)
	}
	if err != nil {
		return fmt.Errorf("%w: %w", ErrSetup, err)
	}
	return nil
}

// Levels returns the feature levels that this release supports.
func Levels() api.Levels { return wire.Levels() }

// levelFile returns the path of the file that mirrors the feature level, so that Check can read it
// while the database is in use.
func levelFile(c config.Config) string { return filepath.Join(c.Node.Data, "LEVEL") }

// formatFile returns the path of the file that names the database's format.
func formatFile(c config.Config) string { return filepath.Join(c.Node.Data, "FORMAT") }
