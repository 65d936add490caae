//go:build unix

package datadir_test

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"tidal/node/internal/disk/datadir"
)

func TestDatabaseThatIsLinkedToAnotherDiskBecomesPrivate(t *testing.T) {
	t.Parallel()
	data, otherDisk := t.TempDir(), t.TempDir()
	rows := filepath.Join(otherDisk, "000001.sst")
	err := errors.Join(os.WriteFile(rows, nil, 0o600), os.Chmod(rows, 0o644), os.Symlink(otherDisk, filepath.Join(data, "db")))
	if err != nil {
		t.Fatal(err)
	}

	lock, err := datadir.Acquire(data, nil)
	if err != nil {
		t.Fatal(err)
	}
	defer lock.Close()

	info, err := os.Stat(rows)
	if err != nil {
		t.Fatal(err)
	}
	if info.Mode().Perm() != 0o600 {
		t.Errorf("a file of the database has the mode %s", info.Mode())
	}
}
