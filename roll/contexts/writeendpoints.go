package contexts

import (
	"cmp"
	"fmt"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"tidal/node/config"
)

// WriteContext stores a cluster in the operator's file, and makes it current if no cluster is.
// All other bytes of the file are preserved. It reports whether the cluster is current.
func WriteContext(path, name string, c ClusterContext) (current bool, _ error) {
	edit := func(old []byte) ([]byte, error) {
		before, err := ParseContexts(orNewFile(old))
		if err != nil {
			return nil, err
		}

		return editContexts(old, name, withRelativePathsOf(before.Clusters[name], filepath.Dir(path), c))
	}

	file, err := changeContexts(path, "write context "+name+" into", edit, nil)
	return file.Current == name, err
}

// withRelativePathsOf keeps each relative path of the written context that names the same file as the next one does.
// Operators write such paths, for example "certs/ca.crt", so that they can move the folder of their file as a whole.
func withRelativePathsOf(written ClusterContext, folder string, next ClusterContext) ClusterContext {
	keep := func(writtenPath, nextPath string) string {
		isRelative := writtenPath != "" && !filepath.IsAbs(writtenPath)
		resolved, err := filepath.Abs(filepath.Join(folder, writtenPath))
		if isRelative && err == nil && resolved == nextPath {
			return writtenPath
		}

		return nextPath
	}

	next.CA = keep(written.CA, next.CA)
	next.Cert = keep(written.Cert, next.Cert)
	next.Key = keep(written.Key, next.Key)

	return next
}

// editContexts returns the file's text with the cluster set. It rewrites only changed values,
// and preserves comments and order.
func editContexts(old []byte, name string, c ClusterContext) ([]byte, error) {
	old = orNewFile(old)
	before, err := ParseContexts(old)
	if err != nil {
		return nil, err
	}
	text := string(old)
	c.KubeContext = cmp.Or(c.KubeContext, before.Clusters[name].KubeContext)
	c.ClusterID = cmp.Or(c.ClusterID, before.Clusters[name].ClusterID)
	if s, found := findSection(text, name); found {
		text = s.set(text, before.Clusters[name], c)
	} else {
		text = withLineEnd(text) + fmt.Sprintf("\n[clusters.%s]\n", name) + section{}.missing(c)
	}
	if before.Current == "" {
		text = withTopLevelKey(text, "current", name)
	}
	return []byte(text), verifyEdit([]byte(text), old, name, c)
}

// setting is a key of a section with its value, as TOML; "" is not written.
type setting struct{ key, value string }

// settings returns the keys that WriteContext manages.
func settings(c ClusterContext) []setting {
	quoted := make([]string, len(c.Endpoints))
	for i, e := range c.Endpoints {
		quoted[i] = config.Quote(e)
	}
	all := []setting{
		{"endpoints", "[" + strings.Join(quoted, ", ") + "]"},
		{"ca", c.CA},
		{"cert", c.Cert},
		{"key", c.Key},
		{"kube_context", c.KubeContext},
		{"cluster_id", c.ClusterID},
	}
	for i, s := range all[1:] {
		if s.value != "" {
			all[i+1].value = config.Quote(s.value)
		}
	}
	return all
}

// section is the location of a cluster's keys in the text.
type section struct {
	end   int             // of its last key's line, or of its heading
	lines map[string]span // of whole settings
	vals  map[string]span
}

// findSection looks for the section [clusters.NAME].
func findSection(text, name string) (section, bool) {
	s := section{lines: map[string]span{}, vals: map[string]span{}}
	found := false
	inside := false
	for _, e := range expressions(text) {
		switch {
		case e.heading:
			inside = slices.Equal(e.path, []string{"clusters", name})
			if inside {
				found = true
				s.end = e.lines.to
			}
		case inside:
			s.end = e.lines.to
			if len(e.path) == 3 {
				s.lines[e.path[2]] = e.lines
				s.vals[e.path[2]] = e.value
			}
		}
	}
	return s, found
}

// set returns the text with the changed values replaced.
func (s section) set(text string, before, c ClusterContext) string {
	if !strings.HasSuffix(text[:s.end], "\n") {
		text = text[:s.end] + "\n" + text[s.end:]
		s.end++
	}
	text = text[:s.end] + s.missing(c) + text[s.end:]

	type edit struct {
		span
		with string
	}
	var edits []edit
	was := settings(before)
	for i, now := range settings(c) {
		at, there := s.vals[now.key]
		switch {
		case !there || now.value == was[i].value:
		case now.value == "":
			edits = append(edits, edit{span{s.lines[now.key].from, lineEnd(text, at.to)}, ""})
		default:
			edits = append(edits, edit{at, now.value})
		}
	}
	// Edit from the end, so that earlier offsets stay valid.
	slices.SortFunc(edits, func(a, b edit) int { return b.from - a.from })
	for _, e := range edits {
		text = text[:e.from] + e.with + text[e.to:]
	}
	return text
}

// missing returns the lines of the settings that the section does not have.
func (s section) missing(c ClusterContext) string {
	var b strings.Builder
	for _, x := range settings(c) {
		if _, there := s.vals[x.key]; !there && x.value != "" {
			fmt.Fprintf(&b, "%s = %s\n", x.key, x.value)
		}
	}
	return b.String()
}

// verifyEdit checks that the edit changed only the cluster's managed keys and an unset current
// cluster.
func verifyEdit(text, old []byte, name string, c ClusterContext) error {
	want, err := ParseContexts(old)
	if err != nil {
		return err
	}
	got, err := ParseContexts(text)
	if err != nil {
		return fmt.Errorf("the section cannot be edited: %w", err)
	}

	if want.Current == "" {
		want.Current = name
	}
	if want.Clusters == nil {
		want.Clusters = map[string]ClusterContext{}
	}

	mine := want.Clusters[name] // keeps the unmanaged keys
	mine.Endpoints = c.Endpoints
	mine.CA = c.CA
	mine.Cert = c.Cert
	mine.Key = c.Key
	mine.KubeContext = c.KubeContext
	mine.ClusterID = c.ClusterID
	want.Clusters[name] = mine
	if !reflect.DeepEqual(got, want) {
		return fmt.Errorf("the section clusters.%s is written in a way that this program cannot edit", name)
	}
	return nil
}
