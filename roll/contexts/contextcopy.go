package contexts

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

// saveCopy copies the operator's file to the first free name of PATH.old-1, PATH.old-2 and so on, and returns that
// name. The caller holds the file's lock.
func saveCopy(path string) (string, error) {
	for number := 1; ; number++ {
		copyPath := fmt.Sprintf("%s.old-%d", path, number)
		if _, err := os.Lstat(copyPath); err == nil {
			continue
		}

		if err := copyToNewFile(path, copyPath); err != nil {
			failure := fmt.Errorf("save a copy of %s: %w", filepath.Base(path), err)
			return "", fault.WithHint(fault.WithCode(fault.Config, failure), "nothing was changed; the folder of the operator's file must be writable")
		}
		return copyPath, nil
	}
}

// copyToNewFile makes a durable copy that only its owner can read. It fails if the target exists.
func copyToNewFile(source, target string) error {
	text, err := files.ReadLimited(source, config.MaxFile)
	if err != nil {
		return err
	}

	draft, err := files.NewDraft(filepath.Dir(target), ".tidal-*")
	if err != nil {
		return err
	}
	files.InheritOwner(draft.File, source)

	_, writeErr := draft.Write(text)
	syncErr := draft.Sync()
	return draft.FinishNew(target, errors.Join(writeErr, syncErr))
}
