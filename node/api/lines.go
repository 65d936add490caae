package api

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"unicode/utf16"
	"unicode/utf8"

	"tidal/node/kit/clip"
)

// batchParser parses a batch: one JSON object per line. It handles only the fields of a change,
// which makes it several times faster than a general JSON decoder. Unknown fields, duplicate
// fields and invalid UTF-8 are errors.
type batchParser struct {
	b      []byte // rest of the current line or array
	arena  []byte // storage for unescaped and base64-decoded values; never reallocated
	stored bool   // the line is one of ParseRowLine
}

// ParseChanges parses a batch whose first line has the number first. Values may alias body. The
// error is an *Error that names the first invalid line.
func ParseChanges(body []byte, first int) ([]Change, error) {
	p := batchParser{arena: make([]byte, 0, ParseBytes(body))}
	changes := make([]Change, 0, min(bytes.Count(body, []byte{'\n'})+1, MaxChanges))
	for n := first; len(body) > 0; n++ {
		var line []byte
		line, body, _ = bytes.Cut(body, []byte{'\n'})
		p.b = bytes.TrimRight(line, " \t\r")
		if len(p.b) == 0 {
			continue
		}
		if len(changes) == MaxChanges {
			return nil, tooManyChanges().inLine(n)
		}
		c, err := p.line()
		if err != nil && bytes.HasPrefix(line, []byte("\xef\xbb\xbf")) {
			err.Message = "it begins with a byte order mark, which no JSON has: save the file as UTF-8 without one"
		}
		if err != nil {
			return nil, err.inLine(n)
		}
		changes = append(changes, c)
	}
	if len(changes) == 0 {
		return nil, badLine("a batch has at least one line")
	}
	return changes, nil
}

// ParseChangeArray is ParseChanges for a batch that is a JSON array of changes.
func ParseChangeArray(body []byte, first int) ([]Change, error) {
	p := batchParser{b: body, arena: make([]byte, 0, ParseBytes(body))}
	changes, err := p.array()
	if err != nil {
		return nil, err.inLine(first + bytes.Count(body[:len(body)-len(p.b)], []byte{'\n'}))
	}
	return changes, nil
}

// array reads a JSON array of changes. After an error the rest of the input begins at its place.
func (p *batchParser) array() (changes []Change, _ *Error) {
	if !p.next('[') {
		return nil, badLine("it is not a JSON array")
	}
	for !p.next(']') {
		switch {
		case len(changes) > 0 && !p.next(','):
			return nil, badLine("a comma or ] is missing, or the array is cut off")
		case len(changes) == MaxChanges:
			return nil, tooManyChanges()
		}
		p.space()
		start := p.b
		c, seen, err := p.object()
		if err != nil {
			return nil, err
		}
		if err = p.check(&c, seen); !utf8.Valid(start[:len(start)-len(p.b)]) {
			err = badLine("it is not UTF-8")
		}
		if err != nil {
			p.b = start
			return nil, err
		}
		changes = append(changes, c)
	}
	p.space()
	if len(p.b) > 0 {
		return nil, badLine("unexpected data follows the JSON array")
	}
	if len(changes) == 0 {
		return nil, badLine("a batch has at least one change")
	}
	return changes, nil
}

func tooManyChanges() *Error {
	return &Error{Code: CodeTooLarge, Message: fmt.Sprintf("a batch has up to %d changes", MaxChanges), Hint: "send several batches"}
}

// inLine puts the number of a line before the message.
func (e *Error) inLine(n int) *Error {
	e.Message = fmt.Sprintf("line %d: %s", n, e.Message)
	return e
}

// ParseBytes returns how many bytes ParseChanges allocates for values at most.
//
// Deprecated: internal to tidal.
func ParseBytes(body []byte) int {
	if bytes.IndexByte(body, '\\') < 0 && !bytes.Contains(body, []byte("_base64")) {
		return 0
	}
	return len(body)
}

const (
	fieldKey       = "key"
	fieldKeyBase64 = "key_base64"
	fieldValue     = "value"
	fieldBase64    = "value_base64"
	fieldDelete    = "delete"
	// fieldVersion makes the output of a scan a valid batch. Change.Scanned has its meaning.
	fieldVersion   = "version"
	fieldIfVersion = "if_version"
)

const lineHint = `a line is {"key":"k","value":"text"}, {"key":"k","value_base64":"…"} or {"key":"k","delete":true}`

func badLine(format string, args ...any) *Error {
	return &Error{Code: CodeBadRequest, Message: fmt.Sprintf(format, args...), Hint: lineHint}
}

// field is a bit set of the fields in a line.
type field uint16

const (
	hasKey field = 1 << iota
	hasValue
	hasBase64
	hasDelete
	hasVersion
	hasIfVersion
	hasKeyBase64
	hasCreated
	hasModified
	hasWrites
	hasLease

	hasHead = hasCreated | hasModified | hasWrites | hasLease
)

// object reads the fields of a change.
func (p *batchParser) object() (c Change, seen field, _ *Error) {
	if !p.next('{') {
		return c, 0, badLine("it is not a JSON object")
	}
	for first := true; !p.next('}'); first = false {
		if !first && !p.next(',') {
			return c, 0, badLine("a comma or } is missing, or the line is cut off")
		}
		if !first && p.next('}') {
			return c, 0, badLine("a comma follows the last field")
		}
		f, err := p.field(&c)
		if err != nil {
			return c, 0, err
		}
		if seen&f != 0 {
			return c, 0, badLine("a field appears twice")
		}
		seen |= f
	}
	return c, seen, nil
}

// line reads the change on a line.
func (p *batchParser) line() (Change, *Error) {
	if bytes.HasPrefix(p.b, []byte("\x1f\x8b")) {
		return Change{}, badLine("it is compressed with gzip: decompress it, or use tidal rows load")
	}
	if !utf8.Valid(p.b) {
		return Change{}, badLine("it is not UTF-8")
	}
	if p.next('[') {
		return Change{}, badLine("it is a JSON array, which cannot be mixed with lines")
	}
	c, seen, err := p.object()
	if err != nil {
		return c, err
	}
	if len(p.b) > 0 && p.b[0] == '\r' {
		return c, badLine("it ends with a carriage return alone: save the file with LF or CRLF")
	}
	if p.next('{') {
		err = badLine("another JSON object follows: each has a line of its own")
		err.Hint = "curl -d removes line breaks; use --data-binary"
		return c, err
	}
	if len(p.b) > 0 {
		return c, badLine("unexpected data follows the JSON object")
	}
	return c, p.check(&c, seen)
}

// check validates a change that has the fields in seen.
func (p *batchParser) check(c *Change, seen field) *Error {
	if seen&hasKeyBase64 != 0 {
		seen = seen&^hasKeyBase64 | hasKey
	}
	switch seen &^ (hasVersion | hasIfVersion | hasHead) {
	case hasKey | hasValue, hasKey | hasBase64, hasKey | hasDelete:
	default:
		if seen&hasKey == 0 {
			return badLine("it has no key")
		}
		return badLine("it needs exactly one of value, value_base64 and delete")
	}
	if err := CheckKeyBytes(c.Key); err != nil {
		return badLine("%s", AsError(err).Message)
	}
	if p.stored && seen&hasIfVersion != 0 {
		return badLine("if_version is only for a batch")
	}
	if !p.stored && c.Delete && seen&hasVersion != 0 {
		return &Error{Code: CodeBadRequest, Message: "a delete takes no version", Hint: `"if_version" deletes the row only if it has that version`}
	}
	limit := MaxValue
	if p.stored {
		limit = MaxHistoryValue
	}
	if len(c.Value) > limit {
		return &Error{Code: CodeTooLarge, Message: fmt.Sprintf("the row's value has %d bytes: the limit is %d", len(c.Value), limit)}
	}
	return checkHead(c, seen&hasHead)
}

// field reads a field and its value into c.
func (p *batchParser) field(c *Change) (field, *Error) {
	name, err := p.string("a field's name")
	if err != nil {
		return 0, err
	}
	if !p.next(':') {
		return 0, badLine("a colon is missing after %q", clip.Input(string(name)))
	}
	switch string(name) {
	case fieldKey:
		name, err = p.string(fieldKey)
		return hasKey, cmp.Or(err, c.setKey(name))
	case fieldKeyBase64:
		name, err = p.base64(fieldKeyBase64)
		return hasKeyBase64, cmp.Or(err, c.setKey(name))
	case fieldValue:
		c.Value, err = p.string(fieldValue)
		return hasValue, err
	case fieldBase64:
		c.Value, err = p.base64(fieldBase64)
		return hasBase64, err
	case fieldIfVersion:
		c.IfVersion, err = p.version(fieldIfVersion)
		return hasIfVersion, err
	case fieldVersion:
		c.Scanned, err = p.version(fieldVersion)
		return hasVersion, err
	case fieldDelete:
		p.space()
		if !bytes.HasPrefix(p.b, []byte("true")) {
			return 0, badLine("delete is not true")
		}
		p.b = p.b[len("true"):]
		c.Delete = true
		return hasDelete, nil
	}
	if p.stored {
		if f, wrong := p.headField(name, c); f != 0 {
			return f, wrong
		}
	}
	return 0, badLine("unknown field %q", clip.Input(string(name)))
}

// setKey takes the value of key or key_base64. A line may have both, if one is empty.
func (c *Change) setKey(key []byte) *Error {
	switch {
	case c.Key == "":
		c.Key = string(key)
	case len(key) > 0:
		return badLine("it has two keys: a field appears twice, or both key and key_base64 are set")
	}
	return nil
}

// base64 reads and decodes a string. The result aliases the arena.
func (p *batchParser) base64(what string) ([]byte, *Error) {
	text, wrong := p.string(what)
	if wrong != nil {
		return nil, wrong
	}
	at := len(p.arena)
	all, bad := base64.StdEncoding.AppendDecode(p.arena, text)
	if bad != nil || base64.StdEncoding.EncodedLen(len(all)-at) != len(text) { // the decoder skips line ends
		return nil, badLine("%s is not in base64 with padding, as of RFC 4648", what)
	}
	p.arena = all
	return all[at:len(all):len(all)], nil
}

// space skips JSON whitespace.
func (p *batchParser) space() {
	for len(p.b) > 0 && (p.b[0] == ' ' || p.b[0] == '\t' || p.b[0] == '\r' || p.b[0] == '\n') {
		p.b = p.b[1:]
	}
}

// next consumes c if it is the next token.
func (p *batchParser) next(c byte) bool {
	p.space()
	if len(p.b) == 0 || p.b[0] != c {
		return false
	}
	p.b = p.b[1:]
	return true
}

// string reads a JSON string, which aliases the line or the arena. what names it in errors.
func (p *batchParser) string(what string) ([]byte, *Error) {
	if !p.next('"') {
		return nil, p.noString(what)
	}
	for i := plainPrefix(p.b); i < len(p.b); i++ {
		switch ch := p.b[i]; {
		case ch == '"':
			s := p.b[:i:i]
			p.b = p.b[i+1:]
			return s, nil
		case ch == '\\':
			return p.escaped(i, what)
		case ch < ' ':
			return nil, badLine("%s holds a control character, which must be escaped in JSON", what)
		}
	}
	return nil, badLine("%s does not end, or the line is cut off", what)
}

// noString describes what stands in the place of a string.
func (p *batchParser) noString(what string) *Error {
	if len(p.b) == 0 {
		return badLine("%s is missing: the line is cut off", what)
	}
	var kind string
	switch ch := p.b[0]; {
	case ch == '{':
		kind = "an object"
	case ch == '[':
		kind = "an array"
	case ch == '-' || (ch >= '0' && ch <= '9'):
		kind = "a number"
	case bytes.HasPrefix(p.b, []byte("null")):
		kind = "null"
	case bytes.HasPrefix(p.b, []byte("true")) || bytes.HasPrefix(p.b, []byte("false")):
		kind = "a boolean"
	default:
		return badLine("%s is not a string in double quotes", what)
	}
	err := badLine("%s is not a string, but %s", what, kind)
	if what == fieldValue {
		err.Hint = "a value is text, so JSON in it must be quoted: jq -c '.value |= tojson' does that"
	}
	return err
}

// plainPrefix returns the length of a prefix without quotes, backslashes and control characters. It tests eight
// bytes at a time: subtracting n from each byte sets the top bit of those below n.
func plainPrefix(b []byte) (n int) {
	const ones, tops = 0x0101010101010101, 0x8080808080808080
	for ; len(b) >= 8; b, n = b[8:], n+8 {
		x := binary.LittleEndian.Uint64(b)
		quotes := x ^ (ones * '"')
		backslashes := x ^ (ones * '\\')
		if ((x-ones*' ')|(quotes-ones)|(backslashes-ones))&^x&tops != 0 {
			break
		}
	}
	return n
}

// escaped reads a string whose first escape sequence is at offset i.
func (p *batchParser) escaped(i int, what string) ([]byte, *Error) {
	at := len(p.arena)
	out := append(p.arena, p.b[:i]...)
	rest := p.b[i:]
	for len(rest) > 0 {
		ch := rest[0]
		switch {
		case ch == '"':
			p.b = rest[1:]
			p.arena = out
			return out[at:len(out):len(out)], nil
		case ch < ' ':
			return nil, badLine("%s holds a control character, which must be escaped in JSON", what)
		case ch != '\\':
			out = append(out, ch)
			rest = rest[1:]
			continue
		}
		r, n := unescape(rest)
		if n == 0 {
			return nil, badLine("%s has a broken escape", what)
		}
		out = utf8.AppendRune(out, r)
		rest = rest[n:]
	}
	return nil, badLine("%s does not end, or the line is cut off", what)
}

// unescape decodes the escape sequence at the start of b. n is its length, 0 if it is invalid.
func unescape(b []byte) (r rune, n int) {
	if len(b) < 2 {
		return 0, 0
	}
	if i := bytes.IndexByte([]byte(`"\/bfnrt`), b[1]); i >= 0 {
		return rune("\"\\/\b\f\n\r\t"[i]), 2
	}
	high, ok := hex4(b)
	switch {
	case !ok:
		return 0, 0
	case !utf16.IsSurrogate(high):
		return high, 6
	}
	low, ok := hex4(b[6:])
	if both := utf16.DecodeRune(high, low); ok && both != utf8.RuneError {
		return both, 12
	}
	return 0, 0 // unpaired surrogate
}

// hex4 reads \uXXXX.
func hex4(b []byte) (r rune, ok bool) {
	if len(b) < 6 || b[0] != '\\' || b[1] != 'u' {
		return 0, false
	}
	for _, ch := range b[2:6] {
		switch {
		case ch >= '0' && ch <= '9':
			ch -= '0'
		case ch|0x20 >= 'a' && ch|0x20 <= 'f':
			ch = ch | 0x20 - 'a' + 10
		default:
			return 0, false
		}
		r = r<<4 | rune(ch)
	}
	return r, true
}

// AppendChange appends a change as a line of a batch, or with its head as one of ParseRowLine.
func AppendChange(dst []byte, c *Change) []byte {
	if utf8.ValidString(c.Key) {
		dst = AppendJSON(append(dst, RowLinePrefix...), c.Key)
	} else { // the empty key keeps the prefix, so that an earlier release takes the line for a row and refuses it
		dst = append(dst, RowLinePrefix+`"","key_base64":"`...)
		dst = append(base64.StdEncoding.AppendEncode(dst, []byte(c.Key)), '"')
	}
	switch {
	case c.Delete:
		dst = append(dst, `,"delete":true`...)
	case len(c.Value) <= MaxValue && len(c.Key)+len(c.Value) <= MaxKey+MaxValue && utf8.Valid(c.Value): // a larger one could exceed MaxRowLine as text
		dst = appendQuoted(append(dst, `,"value":`...), c.Value)
	default:
		dst = append(dst, `,"value_base64":"`...)
		dst = append(base64.StdEncoding.AppendEncode(dst, c.Value), '"')
	}
	if c.Head != nil {
		dst = appendHead(dst, c.Head)
	}
	if c.Scanned != (Version{}) {
		dst = AppendJSON(append(dst, `,"version":`...), c.Scanned.String())
	}
	if c.IfVersion != (Version{}) {
		dst = AppendJSON(append(dst, `,"if_version":`...), c.IfVersion.String())
	}
	return append(dst, "}\n"...)
}

// AppendJSON appends a JSON string.
func AppendJSON(dst []byte, s string) []byte { return appendQuoted(dst, s) }

// appendQuoted is AppendJSON for bytes too. It copies the text between two escapes in one step.
func appendQuoted[Text string | []byte](dst []byte, text Text) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	copied := 0
	for i := range len(text) {
		ch := text[i]
		if ch >= ' ' && ch != '"' && ch != '\\' && ch != 0x7f {
			continue
		}

		dst = append(dst, text[copied:i]...)
		copied = i + 1
		switch ch {
		case '"', '\\':
			dst = append(dst, '\\', ch)
		case '\n':
			dst = append(dst, `\n`...)
		default:
			dst = append(dst, '\\', 'u', '0', '0', hex[ch>>4], hex[ch&15])
		}
	}
	dst = append(dst, text[copied:]...)
	return append(dst, '"')
}
