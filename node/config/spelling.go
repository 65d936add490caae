package config

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2/unstable"
)

// maxEntries limits the keys and list elements of a file. The TOML library compares each key with all earlier ones.
const maxEntries = 20_000

// walker compares the keys of a TOML text with a type, in one pass.
type walker struct {
	text    []byte
	entries int
	offset  int // of the last key
	unknown []unknownKey
}

type unknownKey struct {
	key    []string
	offset int
}

// scope is a place in the file. Its type is nil below an unknown key.
type scope struct {
	t    reflect.Type
	path []string
}

func (w *walker) problem(offset int, format string, args ...any) *KeyError {
	line, column := position(w.text, offset)
	return &KeyError{Key: fmt.Sprintf("%d:%d", line, column), Text: fmt.Sprintf(format, args...)}
}

func (w *walker) walk(t reflect.Type) *KeyError {
	// The parser builds a whole value before it returns it, with a large node for each element.
	if n := bytes.Count(w.text, []byte(",")) + bytes.Count(w.text, []byte(".")); n > 25*maxEntries {
		return w.tooMany()
	}
	var p unstable.Parser
	section := scope{t: t}
	for p.Reset(w.text); p.NextExpression(); {
		e := p.Expression()
		from := section
		if e.Kind != unstable.KeyValue {
			from = scope{t: t}
		}
		to, problem := w.keys(e, from)
		if problem != nil {
			return problem
		}
		if e.Kind != unstable.KeyValue {
			section = to
		}
	}
	return nil
}

func (w *walker) tooMany() *KeyError {
	return w.problem(w.offset, "the file is too large: the limit is %d keys and list elements", maxEntries)
}

// keys checks the keys of an expression and its value. It returns the scope that they select.
func (w *walker) keys(e *unstable.Node, s scope) (scope, *KeyError) {
	s.path = slices.Clip(s.path)
	unknown := false
	first := -1
	for keys := e.Key(); keys.Next(); {
		name := string(keys.Node().Data)
		w.offset = int(keys.Node().Raw.Offset)
		if first < 0 {
			first = w.offset
		}
		w.entries++
		if w.entries > maxEntries {
			return s, w.tooMany()
		}
		next, right := field(s.t, name)
		if right != "" {
			return s, w.problem(w.offset, "the key %s is written %s", name, right)
		}
		if s.t != nil || unknown {
			s.path = append(s.path, name)
		}
		unknown = unknown || (next == nil && s.t != nil && indirect(s.t).Kind() == reflect.Struct)
		s.t = next
	}
	if unknown {
		w.unknown = append(w.unknown, unknownKey{s.path, first})
		s.path = nil
	}
	if e.Kind == unstable.KeyValue {
		return s, w.value(e.Value(), s)
	}
	return s, nil
}

// value checks the keys and counts the elements inside a value.
func (w *walker) value(v *unstable.Node, s scope) (problem *KeyError) {
	for parts := v.Children(); problem == nil && parts.Next(); {
		if v.Kind == unstable.InlineTable {
			_, problem = w.keys(parts.Node(), s)
		} else {
			w.entries++
			if w.entries > maxEntries {
				problem = w.tooMany()
			} else {
				problem = w.value(parts.Node(), s)
			}
		}
	}
	return problem
}

func indirect(t reflect.Type) reflect.Type {
	for t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	return t
}

// field returns the type of the field with a TOML name, or nil. If only the case differs, right is the correct
// spelling.
func field(t reflect.Type, name string) (next reflect.Type, right string) {
	t = indirect(t)
	switch {
	case t == nil:
		return nil, ""
	case t.Kind() == reflect.Map:
		return t.Elem(), ""
	case t.Kind() != reflect.Struct:
		return nil, ""
	}
	for f := range t.Fields() {
		tag, _, _ := strings.Cut(f.Tag.Get("toml"), ",")
		switch {
		case f.Anonymous && tag == "":
			if inner, other := field(f.Type, name); inner != nil || other != "" {
				next = inner
				right = other
			}
		case tag == name:
			return f.Type, ""
		case strings.EqualFold(tag, name):
			right = tag
		}
	}
	return next, right
}

func position(text []byte, offset int) (line, column int) {
	before := text[:offset]
	return bytes.Count(before, []byte{'\n'}) + 1, offset - bytes.LastIndexByte(before, '\n')
}
