package rowfile

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"tidal/node/api"
	"tidal/node/kit/fault"
)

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
