package plans

import (
	"slices"
	"strings"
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
