package contexts

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"time"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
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

// UseContext makes a context of the operator's file the current one.
func UseContext(path, name string) error {
	return rewriteContexts(path, "select context "+name+" in",
		func(text string) string { return withTopLevelKey(text, "current", name) },
		func(file *Contexts) { file.Current = name })
}

// DeleteContext removes a context from the operator's file. If it was the current one, none is current afterwards.
func DeleteContext(path, name string) error {
	return rewriteContexts(path, "delete context "+name+" from",
		func(text string) string {
			if file, _ := ParseContexts([]byte(text)); file.Current == name {
				text = without(text, "current")
			}
			return without(text, "clusters", name)
		},
		func(file *Contexts) {
			delete(file.Clusters, name)
			if file.Current == name {
				file.Current = ""
			}
		})
}

// rewriteContexts edits the text of the operator's file, if that changes its content exactly as change does.
func rewriteContexts(path, what string, edit func(text string) string, change func(*Contexts)) error {
	rewrite := func(old []byte) ([]byte, error) { return verifiedEdit(old, edit, change) }
	_, err := changeContexts(path, what, rewrite, nil)
	return err
}

// verifiedEdit applies edit to the text of an operator's file. It fails unless that changes the content exactly as
// change does.
func verifiedEdit(old []byte, edit func(text string) string, change func(*Contexts)) ([]byte, error) {
	want, err := ParseContexts(old)
	if err != nil {
		return nil, err
	}
	change(&want)

	text := []byte(edit(string(old)))

	got, err := ParseContexts(text)
	if len(got.Clusters)+len(want.Clusters) == 0 {
		got.Clusters = want.Clusters // empty or absent
	}
	if err != nil || !reflect.DeepEqual(got, want) {
		return nil, errors.New("it is written in a way that this program cannot edit")
	}
	return text, nil
}

// lockPatience is the time for which a command waits for others that change the operator's file.
const lockPatience = 10 * time.Second

// changeContexts applies edit to the text of the operator's file, and returns the new content. what begins its errors.
// beforeWrite may be nil. It is called with the resolved path while the file is locked, and only if the text changes.
func changeContexts(path, what string, edit func(old []byte) ([]byte, error), beforeWrite func(path string) error) (Contexts, error) {
	resolved, err := files.Resolve(path)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return Contexts{}, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s %s: %w", what, path, failed.Err)), "set TIDAL_CONFIG to another")
	}

	// The first edit only shows whether anything changes. It is repeated under the lock before the file is written.
	text, changed, err := editedContexts(resolved, what, edit)
	if err != nil {
		return Contexts{}, err
	}
	if !changed { // which needs no right to write
		return ParseContexts(text)
	}

	lock, err := lockContexts(resolved)
	if err != nil {
		return Contexts{}, fault.WithCode(fault.Config, fmt.Errorf("write the contexts: %w", err))
	}
	defer files.Unlock(lock)                                             //nolint:errcheck // nothing is written to it
	if text, _, err = editedContexts(resolved, what, edit); err != nil { // another command may have come first
		return Contexts{}, err
	}

	if beforeWrite != nil {
		if err = beforeWrite(resolved); err != nil {
			return Contexts{}, err
		}
	}
	if err = files.Replace(resolved, text, files.Private); err != nil {
		return Contexts{}, fault.WithCode(fault.Config, fmt.Errorf("write the contexts: %w", err))
	}
	return ParseContexts(text)
}

func editedContexts(path, what string, edit func(old []byte) ([]byte, error)) (text []byte, changed bool, _ error) {
	old, err := usertext.ReadFile(path, config.MaxFile)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, fault.WithCode(fault.Config, fmt.Errorf("read the contexts: %w", err))
	}
	if text, err = edit(old); err != nil {
		return nil, false, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s %s: %w", what, path, err)),
			"nothing was changed; correct the file, or set TIDAL_CONFIG to another")
	}
	return text, !bytes.Equal(text, old), nil
}

// lockContexts locks an empty file beside the operator's, which is itself replaced at each change.
func lockContexts(path string) (*os.File, error) {
	lock, err := files.OpenLock(filepath.Join(filepath.Dir(path), "."+filepath.Base(path)+".lock"))
	if err != nil {
		return nil, err
	}
	if err = files.Lock(lock, lockPatience, nil); err != nil {
		return nil, fmt.Errorf("%s: %w", lock.Name(), errors.Join(err, lock.Close()))
	}
	return lock, nil
}

// orNewFile returns the text of an operator's file, or that of a new file if it is empty.
func orNewFile(text []byte) []byte {
	if len(bytes.TrimSpace(text)) == 0 {
		return fmt.Appendf(nil, "version = %d\n", contextsVersion)
	}
	return text
}
