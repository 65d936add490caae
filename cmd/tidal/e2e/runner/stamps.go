package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"time"

	"tidal/cmd/tidal/e2e/harness"
)

// stamps has the modification time of each file of a checkout. It also shows a change that was undone.
type stamps map[string]time.Time

// readStamps lists the files that git does not ignore. It leaves out new files at the top, where people keep logs and notes.
func readStamps(ctx context.Context, root string) (stamps, error) {
	listed, err := harness.Output(ctx, "git", "-C", root, "ls-files", "-z", "--cached", "--others", "--exclude-standard", "-t")
	if err != nil {
		return nil, fmt.Errorf("this needs git, and a clone: %w", err)
	}
	all := stamps{}
	for line := range strings.SplitSeq(strings.TrimSuffix(listed, "\x00"), "\x00") {
		status, name, _ := strings.Cut(line, " ")
		if status == "?" && path.Dir(name) == "." && !strings.HasPrefix(name, "go.") {
			continue
		}
		info, err := os.Stat(filepath.Join(root, name))
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return nil, err
		case !info.IsDir():
			all[name] = info.ModTime()
		}
	}
	return all, nil
}

// confirm fails if a file was written, added or removed since the stamps were read.
func (s stamps) confirm(ctx context.Context, root string) error {
	present, err := readStamps(ctx, root)
	if err != nil {
		return err
	}
	for _, side := range []stamps{s, present} {
		for name := range side {
			if !s[name].Equal(present[name]) {
				return fmt.Errorf("%s has changed during the run, so the running tests prove nothing: call again", name)
			}
		}
	}
	return nil
}
