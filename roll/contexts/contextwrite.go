package contexts

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/pelletier/go-toml/v2/unstable"

	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/usertext"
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

// lockPatience is the time for which a command waits for others that change the operator's file.
const lockPatience = 10 * time.Second

// changeContexts applies edit to the text of the operator's file, and returns the new content. what begins its errors.
// beforeWrite may be nil. It is called with the resolved path while the file is locked, and only if the text changes.
func changeContexts(path, what string, edit func(old []byte) ([]byte, error), beforeWrite func(path string) error) (Contexts, error) {
	resolved, err := files.Resolve(path)
	if failed, ok := errors.AsType[*fs.PathError](err); ok {
		return Contexts{}, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s %s: %w", what, path, failed.Err)), "set TIDAL_CONFIG to another")
	}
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

// orNewFile returns the text of an operator's file, or that of a new file if it is empty.
func orNewFile(text []byte) []byte {
	if len(bytes.TrimSpace(text)) == 0 {
		return fmt.Appendf(nil, "version = %d\n", contextsVersion)
	}
	return text
}

// withLineEnd returns the text with its last line ended.
func withLineEnd(text string) string {
	if strings.HasSuffix(text, "\n") {
		return text
	}
	return text + "\n"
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

// span is a part of the text.
type span struct{ from, to int }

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

// expression is a heading or a setting of a TOML text.
type expression struct {
	heading bool
	path    []string // from the top of the file
	lines   span
	value   span // of a setting
}

// isAtOrBelow reports whether the expression has the given path, or is a part of what has that path.
func (e expression) isAtOrBelow(path []string) bool {
	return len(e.path) >= len(path) && slices.Equal(e.path[:len(path)], path)
}

// expressions locates the headings and settings of a valid text.
func expressions(text string) (all []expression) {
	var p unstable.Parser
	var under []string
	for p.Reset([]byte(text)); p.NextExpression(); {
		node := p.Expression()
		e := expression{heading: node.Kind != unstable.KeyValue}
		if !e.heading {
			e.path = slices.Clone(under)
		}
		last := 0
		for it := node.Key(); it.Next(); {
			e.path = append(e.path, string(it.Node().Data))
			last = int(it.Node().Raw.Offset + it.Node().Raw.Length)
		}
		e.lines = span{strings.LastIndexByte(text[:last], '\n') + 1, lineEnd(text, last)}
		if e.heading {
			under = e.path
		} else {
			e.value = span{last + strings.IndexByte(text[last:], '=') + 1, int(node.Raw.Offset + node.Raw.Length)}
			e.value.from += len(text[e.value.from:]) - len(strings.TrimLeft(text[e.value.from:], " \t"))
			e.lines.to = lineEnd(text, e.value.to)
		}
		all = append(all, e)
	}
	return all
}

// lineEnd returns the offset of the next line.
func lineEnd(text string, at int) int {
	if n := strings.IndexByte(text[at:], '\n'); n >= 0 {
		return at + n + 1
	}
	return len(text)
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
