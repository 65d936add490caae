package contexts

import (
	"errors"
	"reflect"
	"slices"
	"strings"

	"tidal/node/config"
)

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

// withTopLevelKey returns the text with a key set that belongs to no section.
func withTopLevelKey(text, key, value string) string {
	for _, e := range expressions(text) {
		if slices.Equal(e.path, []string{key}) {
			return text[:e.value.from] + config.Quote(value) + text[e.value.to:]
		}
	}
	return key + " = " + config.Quote(value) + "\n" + text // Such keys must precede the sections.
}

// without returns the text without the lines of the headings and settings at or below path. Comments on lines of their
// own stay.
func without(text string, path ...string) string {
	var out []byte
	at := 0
	for _, e := range expressions(text) {
		if e.isAtOrBelow(path) {
			kept := text[at:e.lines.from]
			if e.heading && (kept == "\n" || strings.HasSuffix(kept, "\n\n")) {
				kept = kept[:len(kept)-1] // the empty line above a section
			}
			out = append(out, kept...)
			at = e.lines.to
		}
	}
	return string(out) + text[at:]
}
