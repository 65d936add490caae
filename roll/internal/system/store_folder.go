package system

import (
	"context"
	"path"
	"strings"
)

// This file has what the profiles ask a machine about the folder of a store.

// leastFreeBytes is the room below which a disk counts as full. It is enough for one block of a stream.
const leastFreeBytes = 8 << 20

// FolderFate says what a stop does to the folder in which a node keeps its data.
type FolderFate struct {
	// ErasedPlace is empty unless the stop erases the folder. It continues the words "it is kept in".
	ErasedPlace string
	// UnitIsKnown is set if systemd has described the node's unit.
	UnitIsKnown bool
	Unchecked   []Unchecked
}

// AskAboutFolder asks the machine of a node whether the stop of a question erases a folder. Where tidal does not or
// cannot log in, it guesses from the path.
func (r *Recipe) AskAboutFolder(ctx context.Context, q *Question, node, folder string) FolderFate {
	var fate FolderFate
	memoryIsKnown := false

	if q.LogsIn {
		setting, err := r.Machine(node).SettingThatErases(ctx, folder)
		if setting != "" {
			return FolderFate{ErasedPlace: "the temporary folder " + folder + " (" + setting + ")", UnitIsKnown: true}
		}
		fate.UnitIsKnown = err == nil
		fate.noteUnchecked("whether systemd deletes the folder of a store when its unit stops", err)
	}

	if q.LogsIn && q.Reboots {
		isInMemory, err := r.Machine(node).IsInMemory(ctx, folder)
		if isInMemory {
			fate.ErasedPlace = "the folder " + folder + " in the memory"
			return fate
		}
		memoryIsKnown = err == nil
		fate.noteUnchecked("whether the folder of a store is in memory", err)
	}

	// Many distributions empty /tmp at boot even if it is on a disk.
	isBelowTmp := strings.HasPrefix(path.Clean(folder)+"/", "/tmp/")
	isGuessedTemporary := IsTemporaryFolder(folder) && (!memoryIsKnown || !fate.UnitIsKnown)
	if q.Reboots && (isBelowTmp || isGuessedTemporary) {
		fate.ErasedPlace = "the temporary folder " + folder
	}
	return fate
}

func (f *FolderFate) noteUnchecked(question string, err error) {
	if err != nil {
		f.Unchecked = append(f.Unchecked, Unchecked{Question: question, Why: err})
	}
}

// DiskRoom is a machine's answer about the disk of a successor.
type DiskRoom struct {
	// Shortage is empty unless the disk is full. An example is "/var/lib/db has only 3 MiB free".
	Shortage  string
	Unchecked []Unchecked
}

// AskAboutDisk asks the machine of a node whether the disk of a folder is full.
func (r *Recipe) AskAboutDisk(ctx context.Context, node, folder string) DiskRoom {
	shortage, err := r.Machine(node).FullDisk(ctx, leastFreeBytes, folder)
	if err != nil {
		return DiskRoom{Unchecked: []Unchecked{{Question: "whether the successor's disk is full", Why: err}}}
	}
	return DiskRoom{Shortage: shortage}
}
