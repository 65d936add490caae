package delivery

import (
	"context"
	"slices"
	"strings"
)

// NoteUnnamedFiles names the files with certificates that lie beside those of the nodes, and that the recipe does not
// mention. A node may present one when it dials its peers, as etcd does with --peer-client-cert-file, and no port shows
// that. It may also be a leftover, so this is no failure.
func (s *System) NoteUnnamedFiles(ctx context.Context) {
	holders := holdersOf(s.Cluster)
	named := namedPlaces(holders)

	ofNodes := slices.DeleteFunc(holders, func(h holder) bool { return h.Name != "" })
	listed := concurrently(ofNodes, func(h holder) []string {
		names, _ := h.filesWith(ctx, "BEGIN CERTIFICATE") // The check itself reports a machine that cannot be read.
		return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(named, h.placeOf(name)) })
	})

	names := slices.Compact(slices.Sorted(slices.Values(slices.Concat(listed...))))
	if len(names) > 0 {
		s.Notef("note: nothing watches the certificates in %q on the nodes, because the recipe does not name them; "+
			"if a node or a client uses one, see %s#several-certificates", names, referencePage)
	}
}

// filesWith returns the names of the files in the holder's folder that contain a text.
func (h holder) filesWith(ctx context.Context, text string) ([]string, error) {
	output, err := h.run(ctx, command("list_files_with", text))
	return strings.FieldsFunc(output, func(r rune) bool { return r == '\n' }), err
}
