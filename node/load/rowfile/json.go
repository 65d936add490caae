package rowfile

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
)

// entryReader reads the entries of a dump one by one, in bounded memory.
type entryReader struct {
	d    *json.Decoder
	room *io.LimitedReader
	n    int // entries that were begun
}

func newEntryReader(in io.Reader) *entryReader {
	room := &io.LimitedReader{R: in, N: api.MaxBatch}
	return &entryReader{d: json.NewDecoder(room), room: room}
}

// each calls read for each entry of the input, which is a series of entries or of arrays of them.
func (r *entryReader) each(head []byte, read func() error) error {
	if bytes.HasPrefix(bytes.TrimSpace(head), []byte("[")) {
		return r.series(func() error { return r.array(read) })
	}
	return r.series(read)
}

// series calls read for each top-level value.
func (r *entryReader) series(read func() error) error {
	for r.d.More() {
		if err := read(); err != nil {
			return err
		}
	}
	if _, err := r.d.Token(); !errors.Is(err, io.EOF) || r.room.N == 0 {
		return r.broken(cmp.Or(err, errors.New("more text follows")))
	}
	return nil
}

func (r *entryReader) array(read func() error) error {
	if err := r.expect('['); err != nil {
		return err
	}
	for r.d.More() {
		if err := read(); err != nil {
			return err
		}
	}
	return r.expect(']')
}

func (r *entryReader) expect(want json.Delim) error {
	got, err := r.d.Token()
	if err == nil && got != want {
		err = fmt.Errorf("%s is missing", want)
	}
	return r.broken(err)
}

// broken locates an error of the syntax. It returns nil for nil.
func (r *entryReader) broken(err error) error {
	switch {
	case err == nil:
		return nil
	case r.room.N == 0:
		return fmt.Errorf("row %d exceeds the limit of %d bytes", r.n+1, api.MaxBatch)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("the JSON is cut off after %s", plural.Count(r.n, "row"))
	}
	return fmt.Errorf("the JSON is invalid after %s: %w", plural.Count(r.n, "row"), err)
}

// decodeEntry reads the next entry.
func decodeEntry[E consulEntry | etcdEntry](r *entryReader) (e E, err error) {
	var text json.RawMessage
	if err = r.d.Decode(&text); err != nil {
		return e, r.broken(err)
	}
	r.n = r.n + 1
	r.room.N = api.MaxBatch
	if !utf8.Valid(text) { // the decoder would replace such bytes
		return e, fmt.Errorf("row %d is not UTF-8", r.n)
	}
	names := firstNames(text)
	slices.Sort(names)
	if len(slices.Compact(slices.Clone(names))) < len(names) {
		return e, fmt.Errorf("row %d: a field appears twice", r.n)
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	err = d.Decode(&e)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return e, fmt.Errorf("row %d: %s cannot be a JSON %s", r.n, cmp.Or(strings.ToLower(wrong.Field), "a row"), wrong.Value)
	}
	if err != nil {
		return e, fmt.Errorf("row %d: %s", r.n, strings.TrimPrefix(err.Error(), "json: "))
	}
	return e, nil
}

// decodeBase64 decodes a field of the current entry.
func (r *entryReader) decodeBase64(field, text, program string) ([]byte, error) {
	b, err := base64.StdEncoding.Strict().DecodeString(text)
	if err != nil {
		return nil, fault.WithHint(fmt.Errorf("row %d: the %s is not base64, as it is in a dump of %s", r.n, field, program),
			`rows of plain text have only the fields "key" and "value"`)
	}
	return b, nil
}

// consulEntry is a key in the output of consul kv export, or of Consul's GET /v1/kv.
type consulEntry struct {
	Key                  string
	Value                json.RawMessage // null if it is empty
	Flags                json.Number     // up to 2^64-1, which jq may write with an exponent
	Namespace, Partition string

	Session                             string
	LockIndex, CreateIndex, ModifyIndex json.Number
}

func convertConsul(out *output, in *bufio.Reader) error {
	head, err := peek(in, headBytes)
	if err != nil {
		return err
	}

	r := newEntryReader(in)
	flagged := 0
	var first consulEntry

	err = r.each(head, func() error {
		e, bad := decodeEntry[consulEntry](r)
		if r.n == 1 {
			first = e
		}
		var text string
		switch {
		case bad != nil:
			return bad
		case e.Namespace != first.Namespace || e.Partition != first.Partition:
			return fault.WithHint(fmt.Errorf("row %d is of another namespace or partition of Consul than row 1", r.n),
				"export each by itself, and load it into a table of its own")
		case json.Unmarshal(e.Value, &text) != nil:
			return fmt.Errorf("row %d: the value is missing, or is not a string", r.n)
		case e.Flags != "" && e.Flags != "0":
			flagged++
		}
		value, bad := r.decodeBase64("value", text, "Consul")
		if bad != nil {
			return bad
		}
		return out.add(r.n, []byte(e.Key), value)
	})

	if flagged > 0 {
		out.notef("Consul's flags of %s are not loaded", plural.Count(flagged, "row"))
	}
	return err
}

// etcdEntry is a key in the output of etcdctl get -w json, which omits empty values. etcd's gateway quotes the numbers.
type etcdEntry struct {
	Key      string      `json:"key"`
	Value    string      `json:"value"`
	Lease    json.Number `json:"lease"`
	Created  json.Number `json:"create_revision"`
	Modified json.Number `json:"mod_revision"`
	Writes   json.Number `json:"version"`
}

func isEtcdResponse(names []string) bool {
	return slices.Contains(names, "header") || slices.Contains(names, "kvs")
}

// etcdDump converts responses of etcd to a range request.
type etcdDump struct {
	*entryReader

	out            *output
	valued, leased int  // rows with a value, and with a lease
	more           bool // the last response ended at its limit
}

func convertEtcd(out *output, in *bufio.Reader, stated bool) error {
	head, err := peek(in, headBytes)
	if err != nil {
		return err
	}
	d := &etcdDump{entryReader: newEntryReader(in), out: out}
	read := d.entry
	if isEtcdResponse(firstNames(head)) {
		read = d.response
	}
	if err = d.each(head, read); err != nil {
		return err
	}
	if d.n > 0 && d.valued == 0 && !stated {
		return fault.WithHint(errors.New("no key of this dump of etcd has a value, as after --keys-only"),
			"dump it with its values; --format etcd loads empty ones")
	}
	if d.more {
		out.notef("the dump ends at its --limit, and etcd has more keys")
	}
	if d.leased > 0 {
		out.notef("the leases of %s are not loaded, so nothing expires; `tidal etcd import` keeps leases", plural.Count(d.leased, "row"))
	}
	return nil
}

func (d *etcdDump) response() error {
	d.more = false
	err := d.expect('{')
	for err == nil && d.d.More() {
		var name json.Token
		switch name, err = d.d.Token(); {
		case err != nil:
			err = d.broken(err)
		case name == "kvs":
			err = d.array(d.entry)
		case name == "more":
			err = d.broken(d.d.Decode(&d.more))
		case name == "header", name == "count":
			err = d.broken(d.d.Decode(new(json.RawMessage)))
		default:
			err = fault.WithHint(fmt.Errorf("the output of etcdctl get has no field %.100q", name), "if each field is a row, add --format object")
		}
	}
	if err != nil {
		return err
	}
	return d.expect('}')
}

func (d *etcdDump) entry() error {
	e, err := decodeEntry[etcdEntry](d.entryReader)
	if err != nil {
		return err
	}
	key, badKey := d.decodeBase64("key", e.Key, "etcd")
	value, badValue := d.decodeBase64("value", e.Value, "etcd")
	if err = cmp.Or(badKey, badValue); err != nil {
		return err
	}
	if len(value) > 0 {
		d.valued++
	}
	if e.Lease != "" && e.Lease != "0" {
		d.leased++
	}
	return d.out.add(d.n, key, value)
}

// isRowField reports whether a field's name, in lower case, shows that its object is a row or a page. Such an object is
// not taken for a flat one, so that a row with a misspelt field does not become several rows.
func isRowField(name string) bool {
	return slices.Contains([]string{"key", "key_base64", "value", "value_base64", "delete", "rows"}, name)
}

// isFlat reports whether the names of an object's fields are keys.
func isFlat(names []string) bool {
	problem := slices.Contains(names, "code") && slices.Contains(names, "detail") // an error of the HTTP API
	return len(names) > 0 && names[0] != "" && !problem && !slices.ContainsFunc(names, isRowField)
}

// convertObject converts one JSON object that has a field for each row.
func convertObject(out *output, in *bufio.Reader, stated bool) error {
	r := newEntryReader(in)
	if err := r.expect('{'); err != nil {
		return err
	}
	for r.d.More() {
		key, value, err := r.field()
		if err != nil {
			return err
		}
		if !stated && isRowField(strings.ToLower(key)) {
			return fault.WithHint(fmt.Errorf("the object has the field %q, as a row has", key), "--format object takes all its fields as keys")
		}
		if err = out.add(r.n, []byte(key), value); err != nil {
			return err
		}
	}
	if err := r.expect('}'); err != nil {
		return err
	}
	if !stated {
		out.notef("each field of the JSON object is loaded as a row")
	}
	return r.series(func() error {
		return fault.WithHint(errors.New("more text follows the JSON object, whose fields would be the keys"), `a line for each row is {"key":"k","value":"text"}`)
	})
}

// field reads the next field of a flat object.
func (r *entryReader) field() (key string, value []byte, err error) {
	var text json.RawMessage
	token, err := r.d.Token()
	if err == nil {
		err = r.d.Decode(&text)
	}
	if err != nil {
		return "", nil, r.broken(err)
	}
	r.n++
	r.room.N = api.MaxBatch
	key, _ = token.(string)
	if strings.ContainsRune(key, utf8.RuneError) { // the decoder has replaced something
		return "", nil, fmt.Errorf("row %d: the key is not UTF-8", r.n)
	}
	// A JSON decoder would also replace the bytes of a value.
	row, err := api.ParseRowLine(fmt.Appendf(nil, `{"key":"k","value":%s}`, quoteScalar(text)), r.n)
	if err != nil {
		_, cause, _ := strings.Cut(api.AsError(err).Message, ": ")
		return "", nil, fault.WithHint(fmt.Errorf("the field %.100q: %s", key, cause),
			"a value is a string, a number or a boolean: jq 'map_values(tostring)' turns other JSON into text")
	}
	return key, row.Value, nil
}
