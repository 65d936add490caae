package main

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// apiSpec is the part of docs/openapi.json that clients rely on. A test of the server compares
// that file with the routes.
type apiSpec struct {
	Paths map[string]map[string]struct {
		Description string
		Parameters  []struct {
			In, Name string
			Required bool
			Schema   apiSchema
		}
		RequestBody struct {
			Required bool
			Content  map[string]struct{ Schema apiSchema }
		}
		Responses map[string]struct {
			Headers map[string]any
			Content map[string]struct{ Schema apiSchema }
		}
	}
	Components struct{ Schemas map[string]apiSchema }
}

type apiSchema struct {
	Ref        string `json:"$ref"`
	AllOf      []apiSchema
	Type       string
	Format     string
	Enum       []string
	Const      any
	Default    any
	Minimum    *float64
	Maximum    *float64
	MinLength  *float64
	MaxLength  *float64
	Items      *apiSchema
	Properties map[string]apiSchema
	Required   []string
	Additional *apiSchema `json:"additionalProperties"`
}

func httpToday(t *testing.T) releasedFacts {
	t.Helper()
	var s apiSpec
	if err := json.Unmarshal([]byte(readDoc(t, "docs/openapi.json")), &s); err != nil {
		t.Fatal(err)
	}
	o := releasedFacts{}
	for path, methods := range s.Paths {
		for method, op := range methods {
			line := strings.ToUpper(method) + " " + path
			need := regexp.MustCompile(`Needs ([^.]+)`).FindStringSubmatch(op.Description)
			if need == nil || !slices.Contains(roles(), "needs "+need[1]) {
				t.Fatalf("%s: the page says %q, and no role", line, op.Description)
			}
			o[line] = []string{"needs " + need[1]}
			for _, p := range op.Parameters {
				name := line + takes + p.In + " " + p.Name
				o[name] = s.accepted(p.Schema)
				if p.Required {
					o[name] = append(o[name], "required")
				}
			}
			for media, body := range op.RequestBody.Content {
				o[line+takes+"body"] = slices.Sorted(maps.Keys(op.RequestBody.Content))
				if op.RequestBody.Required {
					o[line+takes+"body"] = append(o[line+takes+"body"], "required")
				}
				under := line + takes + "body "
				if len(op.RequestBody.Content) > 1 { // the fields of one form are no demand on clients of another
					under = line + " accepts " + media + " "
				}
				s.fields(o, under, "", body.Schema, s.accepted)
			}
			for status, r := range op.Responses {
				delete(r.Content, "application/problem+json")
				if status >= "400" && len(r.Content) == 0 {
					continue // which errors come is the business of the error codes
				}
				answer := line + " answers " + status
				o[answer] = append(slices.Sorted(maps.Keys(r.Content)), slices.Sorted(maps.Keys(r.Headers))...)
				for _, body := range r.Content {
					s.fields(o, answer+" ", "", body.Schema, func(c apiSchema) []string { return []string{s.kind(c)} })
				}
			}
		}
	}
	s.fields(o, "error ", "", apiSchema{Ref: "#/components/schemas/Problem"}, func(c apiSchema) []string { return []string{s.kind(c)} })
	return o
}

// resolve returns a schema without references.
func (s *apiSpec) resolve(c apiSchema) apiSchema {
	for _, one := range c.AllOf {
		if r := s.resolve(one); r.Type != "" {
			return r
		}
	}
	if c.Ref != "" {
		return s.resolve(s.Components.Schemas[c.Ref[strings.LastIndex(c.Ref, "/")+1:]])
	}
	return c
}

// kind names the type of a value.
func (s *apiSpec) kind(c apiSchema) string {
	c = s.resolve(c)
	if c.Type == "" {
		return "any JSON"
	}
	return strings.TrimSpace(c.Type + " " + c.Format)
}

// accepted returns the constraints on a value in a request.
func (s *apiSpec) accepted(c apiSchema) []string {
	facts := append([]string{s.kind(c)}, s.resolve(c).Enum...)
	if c.Const != nil {
		facts = append(facts, fmt.Sprint(c.Const))
	}
	if c.Default != nil {
		facts = append(facts, fmt.Sprint("default ", c.Default))
	}
	for sign, bounds := range map[string][]*float64{"<=": {c.Maximum, c.MaxLength}, ">=": {c.Minimum, c.MinLength}} {
		for _, b := range bounds {
			if b != nil {
				facts = append(facts, sign+strconv.FormatFloat(*b, 'f', -1, 64))
			}
		}
	}
	slices.Sort(facts[1:])
	return facts
}

// fields adds the fields of a JSON value recursively. It marks required fields of requests,
// and fields that responses always have.
func (s *apiSpec) fields(o releasedFacts, under, at string, c apiSchema, facts func(apiSchema) []string) {
	c = s.resolve(c)
	switch {
	case c.Items != nil:
		s.field(o, under, at+"[]", *c.Items, facts(*c.Items), facts)
	case c.Additional != nil:
		s.field(o, under, at+".*", *c.Additional, facts(*c.Additional), facts)
	}
	for name, f := range c.Properties {
		about := facts(f)
		if slices.Contains(c.Required, name) {
			about = append(about, map[bool]string{true: "required", false: "always"}[strings.Contains(under, takes)])
		}
		s.field(o, under, at+"."+name, f, about, facts)
	}
}

func (s *apiSpec) field(o releasedFacts, under, at string, c apiSchema, about []string, facts func(apiSchema) []string) {
	o[under+at] = about
	s.fields(o, under, at, c, facts)
}
