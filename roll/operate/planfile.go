package operate

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"time"
	"unicode/utf8"

	"tidal/node/kit/usertext"
	"tidal/roll"
)

// maxPlan is the size limit of a saved plan, in bytes.
const maxPlan = 16 << 20

// parsePlan decodes a saved plan. If the JSON decoder reports
// the position of an error, the message includes the line number.
func parsePlan(text []byte) (*roll.Plan, error) {
	text = usertext.Decode(text)
	switch {
	case !utf8.Valid(text) || bytes.IndexByte(text, 0) >= 0:
		return nil, errors.New("the file is not UTF-8")
	case len(bytes.TrimSpace(text)) == 0:
		return nil, errors.New("the file is empty")
	}
	// Limit the number of values before decoding, because a decoded value may take a hundred times
	// as much memory as its text.
	if bytes.Count(text, []byte(",")) > 500_000 {
		return nil, errors.New("the file has more than 500,000 values")
	}

	var p roll.Plan
	err := json.Unmarshal(text, &p)

	lineAt := func(offset int64) int { return 1 + bytes.Count(text[:min(int(offset), len(text))], []byte{'\n'}) }
	if e, ok := errors.AsType[*json.SyntaxError](err); ok {
		// The decoder's own message would show only the first byte of a multi-byte character.
		if r, size := utf8.DecodeRune(text[max(e.Offset-1, 0):]); size > 1 {
			return nil, fmt.Errorf("line %d: %#U is not allowed here in JSON", lineAt(e.Offset), r)
		}
		return nil, fmt.Errorf("line %d: %w", lineAt(e.Offset), err)
	}
	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok && e.Field != "" {
		return nil, fmt.Errorf("line %d: field %s cannot hold this %s", lineAt(e.Offset), e.Field, e.Value)
	}
	if e, ok := errors.AsType[*time.ParseError](err); ok {
		return nil, fmt.Errorf("the time %q is not of the form 2026-01-31T12:00:00Z", e.Value)
	}
	return &p, err
}
