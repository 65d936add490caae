package inputs

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"slices"
	"time"

	"tidal/roll/pending"
)

// This file decides whether a file differs from what its process has read. It contacts nothing.

// startTolerance allows for the kernel's coarse clocks, by which a file that was written right before a start may
// seem to be newer than the process.
const startTolerance = 50 * time.Millisecond

// digest hides a value. Its key comes from the machine and is never stored, so the memory alone lets nobody try passwords.
func (s *sighting) digest(value string) string {
	const length = 8
	hash := hmac.New(sha256.New, []byte(s.Identity))
	hash.Write([]byte(value))
	return hex.EncodeToString(hash.Sum(nil)[:length])
}

// judge returns the pending changes, and what the next look needs to know.
func (s *sighting) judge(earlier *record) (pending.Look, *record) {
	next := &record{Version: memoryVersion, Machine: s.digest("machine"), Request: s.request, Sums: s.sums(), Files: map[string]fileRecord{}}
	if earlier.Machine != next.Machine {
		earlier = &record{}
	}
	next.Process = s.Process.ID

	var look pending.Look
	for _, input := range slices.Concat(s.inputs, s.removedInputs(earlier)) {
		file := s.Files[input.Path]
		if file.IsUnreadable || (input.IsRequired && file.Sum == "") {
			look.Unread = append(look.Unread, input.Path+" cannot be read")
			continue
		}

		input.Load = cmp.Or(input.Load, s.start())
		history := s.historyOf(&input, earlier)
		next.Files[input.Path] = history
		look.Add(s.judgeInput(&input, &history))
	}
	return look, next
}

func (s *sighting) start() Load {
	return Load{ID: s.Process.ID, At: s.Process.Started.Add(startTolerance)}
}

// removedInputs returns the files that the running process has read, and that nothing names, such as a deleted drop-in.
func (s *sighting) removedInputs(earlier *record) []Input {
	var removed []Input
	for _, file := range slices.Sorted(maps.Keys(earlier.Files)) {
		history := earlier.Files[file]
		isNamed := slices.ContainsFunc(s.inputs, func(input Input) bool { return input.Path == file })
		isOfThisStart := history.LoadID == s.Process.ID
		if !isNamed && isOfThisStart && history.HasSettings && s.Files[file].Sum == "" {
			removed = append(removed, Input{Path: file, Settings: map[string]string{}})
		}
	}
	return removed
}

func (s *sighting) digestsOf(input *Input) digests {
	file := s.Files[input.Path]
	content := digests{}
	switch {
	case file.Sum == "":
	case input.Settings == nil || !file.HasText:
		content[Unnamed] = s.digest(file.Sum)
	default:
		for name, value := range input.Settings {
			content[name] = s.digest(value)
		}
	}
	return content
}

// historyOf brings the memory of a file up to date.
func (s *sighting) historyOf(input *Input, earlier *record) fileRecord {
	file := s.Files[input.Path]
	former, wasSeen := earlier.Files[input.Path]
	history := fileRecord{Latest: s.digestsOf(input), Since: file.Changed, LoadID: input.Load.ID, HasSettings: input.Settings != nil}

	isAsBefore := wasSeen && maps.Equal(former.Latest, history.Latest)
	if isAsBefore && former.Since.Before(history.Since) {
		history.Since = former.Since
	}
	isNewToProcess := !wasSeen && history.HasSettings && s.Process.ID != "" && earlier.Process == s.Process.ID

	switch {
	case input.IsFullyCompared && len(input.Differing) == 0:
		history.Loaded = history.Latest
	case wasSeen && former.LoadID == input.Load.ID:
		history.Loaded = former.Loaded
		history.IsGuess = former.IsGuess
	case !history.Since.After(input.Load.At):
		history.Loaded = history.Latest
	case wasSeen && !former.Since.After(input.Load.At):
		// The process has started or reloaded since the last look, and the file was written after that.
		history.Loaded = former.Latest
	case isNewToProcess:
		history.Loaded = digests{}
	default:
		// What was loaded is unknown. Any later edit is a change all the same, unless it mends one that is known now.
		history.Loaded = maps.Clone(history.Latest)
		maps.DeleteFunc(history.Loaded, func(name, _ string) bool { return slices.Contains(input.Differing, name) })
		history.IsGuess = true

		// Content that is wrong in an unknown place is no measure, because its repair would look like a change.
		if input.IsSuspect || slices.Contains(input.Differing, Unnamed) {
			history.Loaded = history.Latest
			history.LoadID = ""
		}
	}
	return history
}

func (s *sighting) judgeInput(input *Input, history *fileRecord) pending.Look {
	look := pending.Look{Names: slices.AppendSeq([]string{input.Path}, maps.Keys(input.Settings))}

	differing := history.Loaded.differences(history.Latest)
	// A setting that an operator has changed in the running process also differs, but not because of an old file.
	if history.IsGuess || input.isNotLoaded {
		differing = union(differing, input.Differing)
	}
	differing = slices.DeleteFunc(differing, input.isInEffect)
	if input.IsFullyCompared {
		differing = union(input.Differing, nil)
	}

	isOpen := history.IsGuess && !input.IsFullyCompared
	change := pending.Change{File: input.Path, MadeBy: s.makerOf(input.Path)}
	change.HasUnnamedPart = slices.Contains(differing, Unnamed) || (isOpen && input.IsSuspect)
	change.Settings = slices.DeleteFunc(differing, func(name string) bool { return name == Unnamed })

	differs := change.HasUnnamedPart || len(change.Settings) > 0
	isProven := differs && (!input.MayBeLoaded || len(input.Differing) > 0 || change.MadeBy != "")
	if isProven {
		look.Changes = []pending.Change{change}
	}

	mayDifferOtherwise := (isOpen && !change.HasUnnamedPart) || (differs && !isProven)
	if mayDifferOtherwise && change.MadeBy == "" {
		look.Rewritten = []string{input.Path}
	}
	return look
}

func (s *sighting) makerOf(file string) string {
	switch {
	case s.Files[file].IsOfDelivery:
		return pending.ByDelivery
	case s.Files[file].IsOfPackage:
		return pending.ByPackage
	}
	return ""
}

// digests has those of a file's settings, by their names.
type digests map[string]string

// differences returns the sorted names of the settings that were added, removed or changed.
func (d digests) differences(other digests) []string {
	names := union(slices.Collect(maps.Keys(d)), slices.Collect(maps.Keys(other)))
	return slices.DeleteFunc(names, func(name string) bool { return d[name] == other[name] })
}
