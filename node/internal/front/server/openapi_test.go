package server_test

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"flag"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
)

var rewrite = flag.Bool("rewrite", false, "write docs/openapi.json anew")

const openapiFile = "../../../../docs/openapi.json"

// object is a JSON object.
type object = map[string]any

// parameters describes path, query and header parameters. A word in parentheses distinguishes
// parameters with the same name.
func parameters() map[string]object {
	str := func(in, about string) object {
		return object{"in": in, "description": about, "schema": object{"type": "string"}}
	}
	key := object{"type": "string", "maxLength": api.MaxHistoryKey}
	number := func(about string, from, to, otherwise int) object {
		return object{"in": "query", "description": about, "schema": object{"type": "integer", "minimum": from, "maximum": to, "default": otherwise}}
	}
	enum := func(about string, words ...string) object {
		return object{"in": "query", "description": about, "schema": object{"type": "string", "enum": words, "default": words[0]}}
	}
	keyed := func(in, about string) object { return object{"in": in, "description": about, "schema": key} }
	return map[string]object{
		"table":  {"in": "path", "required": true, "description": "The table's name.", "schema": object{"type": "string", "pattern": "^[a-z0-9][a-z0-9_-]{0,63}$"}},
		"key":    {"in": "path", "required": true, "description": "The row's key, of 1 to 1024 bytes of UTF-8, or in a history table up to 16 KiB of any bytes, in which everything but letters and digits is escaped.", "schema": object{"type": "string", "minLength": 1, "maxLength": api.MaxHistoryKey}},
		"node":   {"in": "path", "required": true, "description": "The node's id.", "schema": object{"type": "string", "pattern": "^[a-z0-9][a-z0-9-]{0,62}$"}},
		"client": {"in": "path", "required": true, "description": "The name in the client's certificate.", "schema": object{"type": "string", "pattern": "^[a-z0-9][a-z0-9._-]{0,63}$"}},
		"roll":   {"in": "path", "required": true, "description": "The roll's number, or last.", "schema": object{"type": "string", "pattern": "^([1-9][0-9]*|last)$"}},

		"fingerprint": {"in": "path", "required": true, "description": "SHA-256 of the public key in DER.", "schema": object{"type": "string", "pattern": "^[0-9a-f]{64}$"}},
		"entry":       {"in": "path", "required": true, "description": "The id of an entry of the registry.", "schema": object{"type": "string", "pattern": "^[0-9a-f]{64}$"}},
		"host":        {"in": "query", "description": "A signing request by a node's key, in base64url, whose common name is a further host for the certificate.", "schema": object{"type": "string"}},
		"relay":       enum("Whether a node that is no issuer may ask the issuers.", "true", "false"),

		"consistency":          enum("Read consistency. local reads this node's replica, which may be stale.", "linearizable", "local"),
		"consistency (status)": {"in": "query", "description": "Includes all changes committed before the request.", "schema": object{"type": "string", "enum": []string{"linearizable"}}},
		"consistency (export)": enum("local needs no quorum, and may be stale.", "linearizable", "local"),
		"prefix":               keyed("query", "Only keys with this prefix."),
		"from":                 keyed("query", "Lower bound of the keys, inclusive."),
		"to":                   keyed("query", "Upper bound of the keys, exclusive."),
		"after":                keyed("query", "Only keys after this one: the field next of the previous page."),
		"limit (rows)":         number("Maximum number of rows.", 1, api.MaxRows, api.DefaultRows),
		"limit (leases)":       number("Maximum number of leases.", 0, api.MaxRows, api.DefaultRows),
		"keys_only":            enum("Whether to return the field keys instead of rows.", "false", "true"),
		"count":                enum("Whether to count the rows of a history table instead of listing them.", "false", "true"),
		"at":                   str("query", "Reads a history table as it was at this version, or now."),
		"prefix (delete)":      {"in": "query", "required": true, "description": "The prefix of the keys.", "schema": object{"type": "string", "minLength": 1, "maxLength": api.MaxHistoryKey}},
		"key (watch)":          keyed("query", "Only this key."),
		"after (version)":      str("query", "Begins with the changes after this version; by default, now."),
		"after (log)":          str("query", "A version, or the field next of the page before; by default, the oldest version."),
		"keys_only (log)":      enum("Whether to leave the values out.", "false", "true"),
		"time":                 str("query", "A time in RFC 3339, as 2027-01-12T14:05:00Z."),
		"age":                  str("query", "Instead of time: a duration before the node's present, as 10m."),
		"previous":             enum("Whether each change has the row as it was before.", "false", "true"),
		"lease":                {"in": "path", "required": true, "description": "The lease's id.", "schema": object{"type": "string", "pattern": "^[0-9a-f]{1,16}$"}},
		"limit (tables)":       number("Maximum number of tables.", 0, api.MaxWindow, api.MaxWindow),
		"rate":                 {"in": "query", "description": "Bytes a second.", "schema": object{"type": "integer", "minimum": api.MinExportRate, "default": api.DefaultExportRate}},
		"offset":               number("Index of the first table.", 0, 1<<30, 0),
		"sha256":               {"in": "query", "required": true, "description": "SHA-256 of the body, in hex.", "schema": object{"type": "string", "pattern": "^[0-9a-f]{64}$"}},
		"sort":                 str("query", "Sort column; a leading - reverses the order."),
		"filter":               str("query", "Filter terms, all of which must match."),
		"follow (table)":       str("query", "The id of a table: the window moves to have it."),
		"follow":               enum("Whether to wait for further events.", "true", "false"),
		"after (event)":        str("query", "Only events after the one with this id."),
		"serializable":         enum("As in etcd: true asks only whether the node is alive.", "false", "true"),
		"exclude":              enum("As in etcd: an alarm to ignore. It may be repeated.", "NOSPACE", "CORRUPT"),
		"verbose":              enum("As in etcd. It changes nothing, since an answer always has its reasons.", "", "true"),
		"revisions":            enum("Whether a history table comes with its revision, its leases and the heads of its rows.", "false", "true"),
		"depth":                number("Separators in a prefix, without one at the start of a key.", 0, api.MaxUsageDepth, 1),
		"separator":            {"in": "query", "description": "The text that ends a part of a key.", "schema": object{"type": "string", "maxLength": api.MaxUsageSeparator, "default": "/"}},
		"kind":                 {"in": "query", "required": true, "description": "What is profiled.", "schema": object{"type": "string", "enum": []string{"cpu", "heap", "goroutine"}}},
		"seconds":              number("The length of a profile of the CPU.", 0, 60, 10),
		"links":                enum("Whether to probe the links to the other members.", "true", "false"),
		"tables":               enum("Whether to list the replicas.", "true", "false"),

		api.HeaderTimeout:       str("header", "The client's timeout, with its unit, as 1.5s."),
		api.HeaderIdempotency:   {"in": "header", "description": "Makes it safe to send the write again.", "schema": object{"type": "string", "minLength": 1, "maxLength": api.MaxIdem}},
		api.HeaderPosition:      {"in": "header", "description": "A position from an earlier response for the table; requires an Idempotency-Key.", "schema": object{"type": "string", "pattern": "^[0-9a-f]+-[0-9a-f]+$"}},
		api.HeaderTTL:           str("header", "The row of a history table expires after this time, as 30s."),
		api.HeaderLease:         str("header", "The row of a history table is deleted when the lease with this id ends."),
		"Last-Event-ID":         str("header", "Replaces after. Clients of server-sent events send it when they reconnect."),
		"import":                str("query", "The batch is an import."),
		"Accept (watch)":        str("header", "text/event-stream for server-sent events."),
		"If-Match":              str("header", "Versions, with or without quotes, one of which the row must have; or * for any."),
		"If-None-Match":         str("header", "Versions for which the answer is 304."),
		"If-None-Match (write)": {"in": "header", "description": "There must be no such row.", "schema": object{"type": "string", "const": "*"}},
		"Accept":                str("header", "application/x-ndjson for a row on each line."),
	}
}

// headerTexts describes the headers of answers.
func headerTexts() map[string]string {
	return map[string]string{
		"ETag":             "The row's version, in quotes.",
		"Vary":             "The request headers that select the format.",
		"Upgrade":          "The protocol of nodes.",
		"Link":             "The next page, with rel=\"next\", if there is one.",
		"Location":         "The path of the new table or lease.",
		"Retry-After":      "Seconds after which to try again.",
		api.HeaderNode:     "The node that answered.",
		api.HeaderCluster:  "The id of that node's cluster. A request may name it, and is then refused by any other cluster.",
		api.HeaderOwner:    "The node that served the request as the table's owner.",
		api.HeaderLag:      "Of a local read: entries that the replica is known to lack.",
		api.HeaderPosition: "A committed position of the table.",

		"X-Content-Type-Options": "nosniff",

		api.HeaderRouteError: "The code, if the request was refused because of where its table is.",
	}
}

// schemaBuilder writes the schemas of Go types.
type schemaBuilder struct {
	schemas object
	texts   map[string]string // of types, and of their fields as Type.Field
}

func newSchemaBuilder(t *testing.T) *schemaBuilder {
	t.Helper()
	b := &schemaBuilder{schemas: object{}, texts: map[string]string{}}
	files, err := filepath.Glob("../../../api/*.go")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range files {
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		ast.Inspect(f, func(n ast.Node) bool {
			if d, ok := n.(*ast.GenDecl); ok && len(d.Specs) == 1 {
				b.note(d)
			}
			return true
		})
	}
	return b
}

// note records the comments of a type and its fields.
func (b *schemaBuilder) note(d *ast.GenDecl) {
	s, ok := d.Specs[0].(*ast.TypeSpec)
	if !ok {
		return
	}
	b.texts[s.Name.Name] = sentence(d.Doc.Text())
	st, ok := s.Type.(*ast.StructType)
	if !ok {
		return
	}
	for _, f := range st.Fields.List {
		for _, name := range f.Names {
			b.texts[s.Name.Name+"."+name.Name] = sentence(cmp.Or(f.Comment.Text(), f.Doc.Text()))
		}
	}
}

// sentence returns the first paragraph of a comment on one line.
func sentence(text string) string {
	text, _, _ = strings.Cut(text, "\n\n")
	return strings.Join(strings.Fields(text), " ")
}

// ref returns a reference to the schema of a value's type.
func (b *schemaBuilder) ref(v any) object {
	t := reflect.TypeOf(v)
	if b.schemas[t.Name()] == nil {
		b.schemas[t.Name()] = b.schema(t)
	}
	return object{"$ref": "#/components/schemas/" + t.Name()}
}

// patterns are those of types that are text in JSON.
func patterns() map[string]string {
	return map[string]string{
		"TableID": "^[0-9a-f]{16}$", "LeaseID": "^[0-9a-f]{16}$", "ClusterID": "^[0-9a-f]{32}$", "DiskID": "^[0-9a-f]{32}$",
		"Position": "^[0-9a-f]+-[0-9a-f]+$", "Incarnation": `^[a-z0-9-]*\.[0-9]+\.[0-9a-f]{8}$`,
	}
}

func (b *schemaBuilder) schema(t reflect.Type) object {
	switch {
	case t == reflect.TypeFor[time.Time]():
		return object{"type": "string", "format": "date-time"}
	case t == reflect.TypeFor[json.RawMessage]():
		return object{"description": "Any JSON."}
	case t == reflect.TypeFor[[]byte]():
		return object{"type": "string", "contentEncoding": "base64"}
	case t == reflect.TypeFor[time.Duration]():
		return object{"type": "string"}
	case t == reflect.TypeFor[api.Code]():
		return object{"type": "string", "enum": codes()}
	case reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()):
		return object{"type": "string", "pattern": patterns()[t.Name()]}
	}
	switch t.Kind() { //nolint:exhaustive // the others are not in the API
	case reflect.Pointer:
		return b.schema(t.Elem())
	case reflect.String:
		return object{"type": "string"}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Float64:
		return object{"type": "number"}
	case reflect.Int, reflect.Int64:
		return object{"type": "integer"}
	case reflect.Uint64:
		return object{"type": "integer", "minimum": 0}
	case reflect.Slice:
		return object{"type": "array", "items": b.item(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": b.item(t.Elem())}
	case reflect.Struct:
		s := object{"type": "object", "properties": object{}, "required": []string{}}
		if about := b.texts[t.Name()]; about != "" {
			s["description"] = about
		}
		b.fields(t, s)
		if slices.Contains([]string{"Condition", "Operation", "HistoryRow", "RowChange", "LogChange"}, t.Name()) {
			textOrBase64(s)
		}
		return s
	}
	panic("no schema for " + t.String())
}

// textOrBase64 gives a schema's key and value their two forms.
func textOrBase64(s object) {
	fields := s["properties"].(object)
	for _, name := range []string{"key", "value"} {
		delete(fields[name].(object), "contentEncoding")
		fields[name+"_base64"] = object{"type": "string", "contentEncoding": "base64", "description": "Instead of " + name + ", for bytes that are not UTF-8."}
	}
	s["required"] = slices.DeleteFunc(s["required"].([]string), func(name string) bool { return name == "key" })
}

// item returns the schema of an element or field. Structs become references.
func (b *schemaBuilder) item(t reflect.Type) object {
	for t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if s := b.schema; t.Kind() != reflect.Struct || s(t)["type"] != "object" {
		return s(t)
	}
	return b.ref(reflect.Zero(t).Interface())
}

// fields adds those of a struct to its schema.
func (b *schemaBuilder) fields(t reflect.Type, s object) {
	for f := range t.Fields() {
		if f.Anonymous {
			b.fields(f.Type, s)
			continue
		}
		name, rest, _ := strings.Cut(f.Tag.Get("json"), ",")
		one := b.item(f.Type)
		if about := b.texts[t.Name()+"."+f.Name]; about != "" {
			if _, isRef := one["$ref"]; isRef {
				one = object{"allOf": []object{one}}
			}
			one["description"] = about
		}
		s["properties"].(object)[name] = one
		required := slices.DeleteFunc(s["required"].([]string), func(r string) bool { return r == name })
		if !strings.Contains(rest, "omit") {
			required = append(required, name)
		}
		s["required"] = required
	}
}

func codes() []string {
	var out []string
	for _, k := range api.Kinds() {
		out = append(out, string(k.Code))
	}
	return out
}

// document returns what docs/openapi.json should be.
func document(t *testing.T) []byte {
	t.Helper()
	b := newSchemaBuilder(t)
	problem := b.ref(api.Problem{})
	paths := object{}
	ops := operations()
	for line, need := range newFixture(t).Needs() {
		method, path, _ := strings.Cut(line, " ")
		op, known := ops[line]
		if !known {
			t.Errorf("operations_test.go does not say what %s does", line)
			continue
		}
		delete(ops, line)
		if paths[path] == nil {
			paths[path] = object{}
		}
		paths[path].(object)[strings.ToLower(method)] = b.operation(t, line, op, need, problem)
	}
	for line := range ops {
		t.Errorf("operations_test.go describes %s, which the server does not have", line)
	}
	all := object{
		"openapi": "3.1.0",
		"info": object{
			"title": "tidal", "version": "v1",
			"description": "The HTTP API of a node; reference/http-api.md is the manual. Any node takes any request. Answers may get more fields, and codes are only ever added.",
		},
		"servers":    []object{{"url": "https://localhost:8433"}},
		"security":   []object{{"certificate": []string{}}},
		"tags":       tags(),
		"paths":      paths,
		"components": object{"schemas": b.schemas, "securitySchemes": object{"certificate": object{"type": "mutualTLS", "description": "A client certificate of the cluster, with a role."}}},
	}
	var out bytes.Buffer
	e := json.NewEncoder(&out)
	e.SetEscapeHTML(false)
	e.SetIndent("", " ")
	if err := e.Encode(all); err != nil {
		t.Fatal(err)
	}
	return out.Bytes()
}

// refused returns the codes that a route may answer with: its own, and those of all.
func refused(op *operation, need string) []api.Code {
	all := append(slices.Clone(op.codes), api.CodeBadRequest, api.CodeOtherCluster, api.CodeInternal)
	switch need {
	case "nothing":
	case "a certificate":
		all = append(all, api.CodeUnauthorized)
	default:
		all = append(all, api.CodeUnauthorized, api.CodeForbidden)
	}
	if op.body != nil {
		all = append(all, api.CodeTooMany)
	}
	return all
}

func (b *schemaBuilder) operation(t *testing.T, line string, op operation, need string, problem object) object {
	t.Helper()
	out := object{"summary": op.does, "description": "Needs " + need + ".", "operationId": operationID(line), "tags": []string{tagOf(line)}}
	if tagOf(line) == "internal" {
		out["x-internal"] = true
	}
	if need == "nothing" {
		out["security"] = []object{}
	}
	var params []object
	for _, name := range op.takes {
		p, known := parameters()[name]
		if !known {
			t.Errorf("%s takes %q, which parameters does not have", line, name)
			continue
		}
		p["name"], _, _ = strings.Cut(name, " (")
		params = append(params, p)
	}
	if params != nil {
		out["parameters"] = params
	}
	if op.body != nil {
		out["requestBody"] = object{"required": !op.empty, "content": b.strict(op.body)}
	}
	responses := object{}
	extra := []string{api.HeaderNode, api.HeaderCluster, "Retry-After", api.HeaderRouteError}
	for status, a := range op.answers {
		extra = append(extra, a.has...)
		r := object{"description": a.does, "headers": answerHeaders(append([]string{api.HeaderNode, api.HeaderCluster}, a.has...))}
		if a.body != nil {
			r["content"] = b.content(a.body)
		}
		responses[strconv.Itoa(status)] = r
	}
	addProblems(responses, refused(&op, need), extra, problem)
	out["responses"] = responses
	return out
}

// addProblems adds the statuses of the codes, and the codes of each.
func addProblems(responses object, refused []api.Code, headers []string, problem object) {
	words := map[string][]string{}
	for _, k := range api.Kinds() {
		if status := strconv.Itoa(k.Status); slices.Contains(refused, k.Code) {
			words[status] = append(words[status], string(k.Code))
		}
	}
	for status, list := range words {
		text := strings.Join(list, ", ")
		if before, both := responses[status].(object); both {
			before["description"] = fmt.Sprint(before["description"], "; or a problem: ", text)
			before["content"].(object)["application/problem+json"] = object{"schema": problem}
			continue
		}
		responses[status] = object{
			"description": text, "headers": answerHeaders(headers),
			"content": object{"application/problem+json": object{"schema": problem}},
		}
	}
}

func answerHeaders(names []string) object {
	out := object{}
	for _, name := range names {
		out[name] = object{"description": headerTexts()[name], "schema": object{"type": "string"}}
	}
	return out
}

func (b *schemaBuilder) content(body any) object {
	switch body := body.(type) {
	case raw:
		schema := object{"type": "string"}
		if body == "application/octet-stream" {
			schema["format"] = "binary"
		}
		return object{string(body): object{"schema": schema}}
	case watchBody:
		b.ref(api.Revision{})
		return object{"application/x-ndjson": object{"schema": object{"type": "string"}}, "text/event-stream": object{"schema": object{"type": "string"}}}
	case batchBody:
		b.schemas["Change"] = changeSchema()
		changes := object{"type": "array", "minItems": 1, "maxItems": api.MaxChanges, "items": object{"$ref": "#/components/schemas/Change"}}
		lines := object{"type": "string", "description": "A Change in JSON on each line."}
		return object{"application/json": object{"schema": changes}, "application/x-ndjson": object{"schema": lines}}
	}
	return object{"application/json": object{"schema": b.ref(body)}}
}

// strict is content of a request, in which an unknown field is an error.
func (b *schemaBuilder) strict(body any) object {
	c := b.content(body)
	if one, isJSON := c["application/json"].(object); isJSON && body != (batchBody{}) {
		one["schema"] = object{"allOf": []any{one["schema"]}, "unevaluatedProperties": false}
	}
	return c
}

// docs/openapi.json matches the routes and the types of package api. Regenerate it
// with `go test ./node/internal/front/server -run TestOpenAPI -rewrite`.
func TestOpenAPIMatchesRoutesAndTypes(t *testing.T) {
	want := document(t)
	if *rewrite {
		if err := os.WriteFile(openapiFile, want, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(openapiFile)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Error("docs/openapi.json is not what the server is: go test ./node/internal/front/server -run TestOpenAPI -rewrite")
	}
}

// statuses returns a route's status codes for docs/openapi.json.
func statuses(line string, need string) []int {
	op := operations()[line]
	var all []int
	for status := range op.answers {
		all = append(all, status)
	}
	for _, code := range refused(&op, need) {
		all = append(all, api.KindOf(code).Status)
	}
	return all
}
