package config

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"reflect"
	"strings"
	"unicode/utf8"

	"github.com/pelletier/go-toml/v2"
	"github.com/xrash/smetrics"

	"tidal/node/kit/clip"
	"tidal/node/kit/usertext"
)

// MaxFile is the size limit of a TOML file, in bytes.
const MaxFile = 4 << 20

// Decode decodes a TOML text into the struct that to points to. It returns the problems, at most eleven, with
// "LINE:COLUMN" as their Key. suggest returns the known key that is nearest to an unknown one, or "".
func Decode(text []byte, to any, suggest func(key []string) string) []*KeyError {
	if !utf8.Valid(text) {
		return []*KeyError{{Key: "1:1", Text: "the file is not UTF-8"}}
	}
	// The library's search for unknown keys reads the whole text again for each.
	w := walker{text: text}
	if problem := w.walk(reflect.TypeOf(to)); problem != nil {
		return []*KeyError{problem}
	}
	if err := toml.Unmarshal(text, to); err != nil {
		return []*KeyError{explain(reflect.TypeOf(to), err)}
	}
	var problems []*KeyError
	for i, u := range w.unknown {
		if i == maxUnknown {
			return append(problems, w.problem(u.offset, "%d more keys are unknown", len(w.unknown)-i))
		}
		p := w.problem(u.offset, "unknown key %s", clip.Marked(strings.Join(u.key, "."), maxProblem))
		p.Unknown = true
		switch near := suggest(u.key); near {
		case "":
		case u.key[len(u.key)-1]:
			p.Hint = "it belongs in another section: a key counts for the last heading above it"
		default:
			p.Hint = "did you mean " + near + "?"
		}
		problems = append(problems, p)
	}
	return problems
}

// maxUnknown is the number of unknown keys that are named.
const maxUnknown = 10

// syntaxHint names the usual causes of an error in a file that was copied from a page or a word processor.
const syntaxHint = `a text needs plain quotation marks, as in key = "text"; spaces must be plain too, and lines end with LF or CRLF`

// explain rewrites a TOML decoding error without library or Go terms.
func explain(t reflect.Type, err error) *KeyError {
	at, ok := errors.AsType[*toml.DecodeError](err)
	if !ok {
		return &KeyError{Key: "1:1", Text: clip.Marked(strings.TrimPrefix(err.Error(), "toml: "), maxProblem)}
	}
	line, column := at.Position()
	text := strings.TrimPrefix(at.Error(), "toml: ")
	hint := syntaxHint
	if what, _, ok := strings.Cut(text, " into "); ok && strings.HasPrefix(what, "cannot decode TOML ") {
		for _, name := range at.Key() {
			if next, _ := field(t, name); next != nil {
				t = next
			}
		}
		text = fmt.Sprintf("%s where %s belongs", withArticle(strings.TrimPrefix(what, "cannot decode TOML ")), expectedType(t))
		hint = ""
	}
	// TOML calls a section a table, which is something else in tidal.
	if strings.HasPrefix(text, "table ") && strings.HasSuffix(text, " already exists") {
		text = "this section is in the file twice: delete one of the two, together with the sections that belong to it"
		hint = ""
	}
	if key := strings.Join(at.Key(), "."); key != "" {
		text = clip.Marked(key, maxProblem) + ": " + text
	}
	return &KeyError{Key: fmt.Sprintf("%d:%d", line, column), Text: clip.Marked(text, maxProblem), Hint: hint}
}

// expectedType describes the TOML value that decodes into t.
func expectedType(t reflect.Type) string {
	switch t.Kind() {
	case reflect.String:
		return "a string"
	case reflect.Bool:
		return "true or false"
	case reflect.Int, reflect.Uint64:
		return "a whole number"
	case reflect.Slice:
		return `a list such as ["a", "b"]`
	default:
		if t == reflect.TypeFor[map[string]string]() {
			return "a section of ID = \"URL\""
		}
		return "a section"
	}
}

func withArticle(noun string) string {
	if strings.ContainsAny(noun[:1], "aeiou") {
		return "an " + noun
	}
	return "a " + noun
}

// maxProblem bounds the text of a problem, which may quote the file.
const maxProblem = 300

// readFile loads the values of a tidal.toml.
func (e *Effective) readFile(path string) error {
	text, err := usertext.ReadFile(path, MaxFile)
	if err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}
	var problems []error
	for _, p := range Decode(text, &e.Config, nearestKey) {
		if p.Text == "unknown key version" && bytes.Contains(text, []byte("[clusters.")) {
			return &KeyError{
				Key: path, Text: "this is an operator's file, with the clusters that commands talk to, and not the configuration of a node",
				Hint: "`TIDAL_CONFIG=FILE tidal context list` checks it",
			}
		}
		p.Key = path + ":" + p.Key
		problems = append(problems, p)
	}
	if len(problems) > 0 {
		return errors.Join(problems...)
	}
	// Decode again into a map, to find the keys that the file sets.
	var present map[string]map[string]any
	if err := toml.Unmarshal(text, &present); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	for _, k := range Keys() {
		section, name, _ := strings.Cut(k.Name, ".")
		if _, ok := present[section][name]; !ok {
			continue
		}
		e.Origin[k.Name] = "file " + path
		if err := k.makeAbsolute(&e.Config, filepath.Dir(path)); err != nil {
			return fmt.Errorf("%s: %s: %w", path, k.Name, err)
		}
	}
	return nil
}

// nearestKey returns the key or section that an unknown key may stand for, or "".
func nearestKey(key []string) string {
	var known []string
	for _, k := range Keys() {
		section, _, _ := strings.Cut(k.Name, ".")
		known = append(known, k.Name, section)
	}
	return Nearest(strings.Join(key, "."), known)
}

// A wrong letter costs as much as two swapped ones, which the library counts as a missing and an extra letter.
const (
	costOfMissingLetter = 1
	costOfWrongLetter   = 2
)

// Nearest returns the known name most similar to name, or "" if none is close.
func Nearest(name string, known []string) string {
	best := ""
	bestCost := max(costOfWrongLetter, len(name)/2) + 1
	for _, candidate := range known {
		if len(name) > 2*len(candidate)+costOfWrongLetter {
			continue // the name may be a whole file long
		}

		cost := smetrics.WagnerFischer(name, candidate, costOfMissingLetter, costOfMissingLetter, costOfWrongLetter)
		if cost < bestCost {
			best = candidate
			bestCost = cost
		}
	}
	return best
}
