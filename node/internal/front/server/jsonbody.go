package server

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"reflect"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/clip"
)

// readJSON reads a request without query parameters whose body is a JSON object of type T, of at
// most limit bytes. An empty body gives the zero T. what names the body in errors.
func readJSON[T any](x *exchange, limit int, what string) (T, error) {
	var object T
	if _, err := x.query(); err != nil {
		return object, err
	}
	body, err := x.body("", limit, what)
	if err == nil {
		err = parseObject(body, &object, what)
	}
	if err == nil {
		x.object = body
	}
	return object, err
}

// fieldNames returns the JSON field names of the struct that object points to.
func fieldNames(object any) []string {
	var names []string
	for f := range reflect.TypeOf(object).Elem().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		names = append(names, name)
	}
	return names
}

// parseObject decodes body strictly into the struct that to points to.
func parseObject(body []byte, to any, what string) error {
	if len(bytes.TrimSpace(body)) == 0 {
		return nil
	}
	d := json.NewDecoder(bytes.NewReader(body))
	d.DisallowUnknownFields()
	var why string
	var offset int64
	if err := d.Decode(to); err != nil {
		why, offset = objectError(body, d.InputOffset(), err)
	} else {
		why, offset = checkFields(body, to)
	}
	if _, more := d.Token(); why == "" && !errors.Is(more, io.EOF) {
		why = "unexpected data follows the JSON object"
		offset = d.InputOffset()
	}
	if why == "" {
		return nil
	}
	return &api.Error{
		Code:    api.CodeBadRequest,
		Message: fmt.Sprintf("line %d of %s: %s", lineOf(body, offset), what, why),
		Hint:    `the body is a JSON object with these fields: "` + strings.Join(fieldNames(to), `", "`) + `"`,
	}
}

// checkFields finds mistakes that encoding/json accepts: null instead of an object, a field name
// in the wrong case, and duplicate fields.
func checkFields(body []byte, to any) (why string, offset int64) {
	d := json.NewDecoder(bytes.NewReader(body))
	if t, err := d.Token(); err != nil || t != json.Delim('{') {
		return "a null does not fit: want an object", d.InputOffset()
	}
	known := map[string]bool{} // true once the field has occurred
	for _, name := range fieldNames(to) {
		known[name] = false
	}
	for d.More() {
		t, err := d.Token()
		name, ok := t.(string)
		if err != nil || !ok {
			break // cannot happen: the body has been decoded
		}
		seen, ok := known[name]
		switch {
		case !ok:
			return fmt.Sprintf("unknown field %q", clip.Input(name)), d.InputOffset()
		case seen:
			return fmt.Sprintf("field %q appears twice", name), d.InputOffset()
		}
		known[name] = true
		var value json.RawMessage
		if err = d.Decode(&value); err != nil {
			break
		}
	}
	return "", 0
}

func objectError(body []byte, at int64, err error) (why string, offset int64) {
	var (
		syntax *json.SyntaxError
		typed  *json.UnmarshalTypeError
	)
	why = strings.TrimPrefix(err.Error(), "json: ")
	offset = at
	switch {
	case errors.As(err, &typed):
		offset = typed.Offset
		why = fmt.Sprintf("%s: a %s does not fit", typed.Field, typed.Value)
		if typed.Field == "" {
			why = fmt.Sprintf("a %s does not fit: want an object", typed.Value)
		}
	case errors.As(err, &syntax):
		offset = syntax.Offset
	case errors.Is(err, io.ErrUnexpectedEOF):
		offset = int64(len(body))
		why = "the JSON object is cut off"
	}
	return why, offset
}

func lineOf(body []byte, offset int64) int {
	return 1 + bytes.Count(body[:min(offset, int64(len(body)))], []byte{'\n'})
}
