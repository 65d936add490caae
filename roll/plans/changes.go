package plans

import (
	"slices"
	"strings"

	"tidal/roll/pending"
)

// AcceptsChange reports whether the operator has accepted that a restart changes a setting or loads a changed file.
//
// A setting has the name that its system gives it, such as max_payload, shared_buffers or quota-backend-bytes,
// with dots between the levels of a nested one. It is accepted by its whole name in any case, or by a section
// that holds it: jetstream accepts jetstream.max_file_store.
//
// A file has its absolute path. It is accepted by that path, or by its last elements, such as pg_hba.conf.
func (o *Options) AcceptsChange(name string) bool {
	return slices.ContainsFunc(o.Changes, func(accepted string) bool { return namesChange(accepted, name) })
}

// namesChange reports whether one value of --change stands for a setting or a file.
func namesChange(accepted, name string) bool {
	isFile := strings.HasPrefix(name, "/")
	if isFile {
		return name == accepted || strings.HasSuffix(name, "/"+accepted)
	}

	accepted = strings.ToLower(accepted)
	name = strings.ToLower(name)
	return name == accepted || strings.HasPrefix(name, accepted+".")
}

// Accepts reports whether a restart may load a pending change.
func (o *Options) Accepts(change *pending.Change) bool {
	if change.MadeBy != "" || o.AllowConfigChange || (change.File != "" && o.AcceptsChange(change.File)) {
		return true
	}
	return !slices.ContainsFunc(change.Names(), func(name string) bool { return !o.AcceptsChange(name) })
}

// Unaccepted returns those changes that the operator has not named, without the settings in them that are named.
func (o *Options) Unaccepted(changes []pending.Change) []pending.Change {
	var unaccepted []pending.Change
	for _, change := range changes {
		if !o.Accepts(&change) {
			change.Settings = slices.DeleteFunc(slices.Clone(change.Settings), o.AcceptsChange)
			unaccepted = append(unaccepted, change)
		}
	}
	return unaccepted
}

// AcceptChanges adds the names of some changes to Changes. It adds a file only if its settings do not tell all, so that a
// later edit of the same file still needs consent.
func (o *Options) AcceptChanges(changes []pending.Change) {
	for _, change := range changes {
		names := change.Settings
		if change.HasUnnamedPart && change.MadeBy == "" {
			names = append(slices.Clone(names), change.File)
		}

		for _, name := range names {
			if !o.AcceptsChange(name) {
				o.Changes = append(slices.Clip(o.Changes), name)
			}
		}
	}
}
