package binaries

import (
	"cmp"
	"context"
	"debug/elf"
	"errors"
	"io/fs"
	"os"
	"slices"
)

// An operator renames tidal.previous over a binary that does not start, so that file has to work. The functions below
// choose which binary it is. The choice waits as .tidal.kept until the installation renames it.

// keepInstalled prepares the installed binary to become the previous one. If somebody has deleted or
// damaged it, the installation repairs the path, and keeps nothing of that file.
func (b *Store) keepInstalled() error {
	kept := b.hidden("kept")
	if b.isIntact(b.path) {
		return b.linkOrCopy(b.path, kept)
	}

	wasKeptBeforeTrial := b.trialBinary != "" && b.isIntact(kept)
	if wasKeptBeforeTrial {
		return nil
	}
	return remove(kept)
}

// keepRunningInstead prepares the running binary to become the previous one, if keepInstalled has kept
// nothing and the node changes to another binary.
func (b *Store) keepRunningInstead(next string) error {
	kept := b.hidden("kept")
	if _, err := os.Lstat(kept); err == nil {
		return nil
	}

	running, err := b.running()
	if err != nil || running == next {
		return err
	}
	path, err := b.find(running)
	if err != nil {
		return err
	}
	return b.linkOrCopy(path, kept)
}

// makeKeptPrevious renames the kept binary to the previous one, and removes its staged copy. Without a
// kept binary, the previous one stays as it is.
func (b *Store) makeKeptPrevious() error {
	kept := b.hidden("kept")
	sum, err := b.hash(kept)
	if err != nil {
		return err
	}

	err = os.Rename(kept, b.previous())
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return remove(b.staged(sum))
}

// isIntact reports whether a file is a whole binary of tidal that runs on this machine. A timeout shows
// only that the machine is busy, and must not cost the node its way back.
func (b *Store) isIntact(path string) bool {
	if isTruncated(path) {
		return false
	}

	timeout := cmp.Or(b.intactTimeout, checkTimeout)
	ctx, cancel := context.WithTimeout(context.Background(), timeout) //nolint:forbidigo // Prepare has no context.
	defer cancel()
	_, err := b.describe(ctx, path)
	return err == nil || errors.Is(err, errCheckTimeout)
}

// isTruncated reports whether an ELF file is shorter than its headers say. Such a file may still
// print its version, and crash only when it needs a missing part.
func isTruncated(path string) bool {
	file, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = file.Close() }() // It was only read.

	magic := make([]byte, len(elf.ELFMAG))
	if _, err = file.ReadAt(magic, 0); err != nil || string(magic) != elf.ELFMAG {
		return false
	}
	info, err := file.Stat()
	if err != nil {
		return false
	}

	program, err := elf.NewFile(file)
	if err != nil {
		return true
	}
	return slices.ContainsFunc(program.Sections, func(section *elf.Section) bool {
		isStoredInFile := section.Type != elf.SHT_NOBITS
		return isStoredInFile && section.Offset+section.FileSize > uint64(info.Size())
	})
}
