package api

import (
	"bytes"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"tidal/node/kit/clip"
)

const txnHint = `a transaction is like {"if":[{"key":"a","exists":false}],"then":[{"key":"a","value":"1"}],"else":[{"key":"a","get":true}]}`

// UnmarshalJSON reads a transaction as strictly as a batch: unknown and repeated fields, and text that is not UTF-8,
// are errors. The error is an *Error that names the line.
func (t *Txn) UnmarshalJSON(body []byte) error {
	body = bytes.Clone(body) // the values alias it
	p := batchParser{b: body, arena: make([]byte, 0, len(body))}
	parsed, err := p.txn()
	if err != nil {
		if err.Hint == lineHint {
			err.Hint = txnHint
		}
		return err.inLine(1 + bytes.Count(body[:len(body)-len(p.b)], []byte{'\n'}))
	}
	*t = parsed
	return nil
}

func (p *batchParser) txn() (t Txn, _ *Error) {
	if bytes.HasPrefix(p.b, []byte("\xef\xbb\xbf")) {
		return t, badLine("it begins with a byte order mark, which no JSON has: save the file as UTF-8 without one")
	}
	if !utf8.Valid(p.b) {
		return t, badLine("the transaction is not UTF-8")
	}
	_, err := p.fields("a transaction", func(name string) (err *Error) {
		switch name {
		case "if":
			t.If, err = parseList(p, name, p.condition)
		case "then":
			t.Then, err = parseList(p, name, p.operation)
		case "else":
			t.Else, err = parseList(p, name, p.operation)
		default:
			err = badLine("unknown field %q: a transaction has if, then and else", clip.Input(name))
		}
		return err
	})
	p.space()
	if err == nil && len(p.b) > 0 {
		err = badLine("unexpected data follows the JSON object")
	}
	return t, err
}

// fields reads an object, and returns the names of its fields without the suffix _base64. value reads a field's value.
func (p *batchParser) fields(what string, value func(name string) *Error) (seen []string, _ *Error) {
	if p.null() {
		return nil, badLine("a null does not fit: %s is an object", what)
	}
	if !p.next('{') {
		return nil, badLine("%s is not a JSON object", what)
	}
	for !p.next('}') {
		if len(seen) > 0 && !p.next(',') {
			return nil, badLine("a comma or } is missing")
		}
		text, err := p.string("a field's name")
		if err != nil {
			return nil, err
		}
		name := string(text)
		plain := strings.TrimSuffix(name, "_base64")
		switch {
		case !p.next(':'):
			return nil, badLine("a colon is missing after %q", clip.Input(name))
		case slices.Contains(seen, plain):
			return nil, badLine("field %q appears twice", plain)
		}
		if err = value(name); err != nil {
			return nil, err
		}
		seen = append(seen, plain)
	}
	return seen, nil
}

// maxTxnList bounds a list of a transaction while it is parsed. The table's limit is lower, and its error names it.
const maxTxnList = 2 * MaxTxnOps

func parseList[T any](p *batchParser, name string, item func() (T, *Error)) (list []T, _ *Error) {
	if p.null() {
		return nil, nil
	}
	if !p.next('[') {
		return nil, badLine("%s is not a JSON array", name)
	}
	for !p.next(']') {
		switch {
		case len(list) > 0 && !p.next(','):
			return nil, badLine("a comma or ] is missing")
		case len(list) == maxTxnList:
			return nil, &Error{Code: CodeTooLarge, Message: name + " has too many entries for a transaction", Hint: "a batch takes more, and has if_version"}
		}
		one, err := item()
		if err != nil {
			return nil, err
		}
		list = append(list, one)
	}
	return list, nil
}

func (p *batchParser) condition() (c Condition, _ *Error) {
	seen, err := p.fields("a condition", func(name string) (err *Error) {
		switch name {
		case fieldKey, fieldKeyBase64:
			c.Key, err = p.key(name)
		case fieldValue, fieldBase64:
			c.Value, err = p.bytes(name)
		case "exists":
			c.Exists = new(bool)
			*c.Exists, err = p.boolean(name)
		case fieldVersion:
			c.Version, err = p.version(name)
		case "created":
			c.Created, err = p.version(name)
		default:
			err = badLine("unknown field %q in a condition", clip.Input(name))
		}
		return err
	})
	if err == nil && (c.Key == "" || len(seen) != 2) {
		err = badLine("a condition has a key, and exactly one of exists, version, created and value")
	}
	return c, err
}

func (p *batchParser) operation() (op Operation, _ *Error) {
	seen, err := p.fields("an operation", func(name string) *Error { return p.operationField(&op, name) })
	if err != nil {
		return op, err
	}
	kind := "put"
	allowed := []string{fieldKey, fieldValue, "lease", "ttl"}
	switch {
	case op.Get:
		kind = "get"
		allowed = []string{fieldKey, "prefix", "get", "limit", "keys_only"}
	case op.Delete:
		kind = "delete"
		allowed = []string{fieldKey, "prefix", fieldDelete}
	case op.Value == nil:
		return op, badLine(`an operation needs a value, "get":true or "delete":true`)
	}
	for _, name := range seen {
		if !slices.Contains(allowed, name) {
			return op, badLine("a %s takes no %s", kind, name)
		}
	}
	switch {
	case (op.Key == "") == (op.Prefix == ""):
		return op, badLine("an operation needs either a key or a prefix that is not empty")
	case op.Lease != 0 && op.TTL != 0:
		return op, badLine("lease and ttl exclude each other")
	}
	return op, nil
}

func (p *batchParser) operationField(op *Operation, name string) (err *Error) {
	switch name {
	case fieldKey, fieldKeyBase64:
		op.Key, err = p.key(name)
	case "prefix":
		op.Prefix, err = p.key(name)
	case fieldValue, fieldBase64:
		if op.Value, err = p.bytes(name); len(op.Value) > MaxHistoryValue {
			err = &Error{Code: CodeTooLarge, Message: fmt.Sprintf("the row's value has %d bytes: the limit is %d", len(op.Value), MaxHistoryValue)}
		}
	case "lease":
		op.Lease, err = parseText(p, name, ParseLeaseID)
	case "ttl":
		op.TTL, err = parseText(p, name, ParseTTL)
	case fieldDelete:
		op.Delete, err = p.boolean(name)
	case "get":
		op.Get, err = p.boolean(name)
	case "keys_only":
		op.KeysOnly, err = p.boolean(name)
	case "limit":
		op.Limit, err = p.limit()
	default:
		err = badLine("unknown field %q in an operation", clip.Input(name))
	}
	return err
}

// bytes reads a string, and decodes it if the field's name ends in _base64. The result is not nil.
func (p *batchParser) bytes(name string) ([]byte, *Error) {
	if strings.HasSuffix(name, "_base64") {
		return p.base64(name)
	}
	return p.string(name)
}

func (p *batchParser) key(name string) (string, *Error) {
	key, err := p.bytes(name)
	if len(key) > MaxHistoryKey {
		err = badLine("%s has %d bytes: the limit is %d", name, len(key), MaxHistoryKey)
	}
	return string(key), err
}

// null consumes null if it is the next token.
func (p *batchParser) null() (found bool) {
	p.space()
	p.b, found = bytes.CutPrefix(p.b, []byte("null"))
	return found
}

func (p *batchParser) boolean(name string) (bool, *Error) {
	p.space()
	for _, v := range [...]bool{true, false} {
		if rest, ok := bytes.CutPrefix(p.b, []byte(strconv.FormatBool(v))); ok {
			p.b = rest
			return v, nil
		}
	}
	return false, badLine("%s is neither true nor false", name)
}

func (p *batchParser) limit() (int, *Error) {
	p.space()
	rest := bytes.TrimLeft(p.b, "0123456789")
	n, err := strconv.Atoi(string(p.b[:len(p.b)-len(rest)]))
	p.b = rest
	if err != nil || n < 1 || n > MaxRows {
		return 0, badLine("limit is not a number from 1 to %d", MaxRows)
	}
	return n, nil
}

// version does without parseText, whose copy of the text would be an allocation for each row of a list.
func (p *batchParser) version(name string) (Version, *Error) {
	text, wrong := p.string(name)
	if wrong != nil {
		return Version{}, wrong
	}
	v, err := ParseETag(string(text))
	if err != nil || v.Table == 0 || v.Index == 0 {
		message := fmt.Sprintf("%s: %q is not a version", name, clip.Input(string(text)))
		return v, &Error{Code: CodeBadRequest, Message: message, Hint: "send back a row's version, as 2-1f3"}
	}
	return v, nil
}

// parseText reads a string, and converts it with a function whose errors are *Error.
func parseText[T any](p *batchParser, name string, parse func(string) (T, error)) (v T, _ *Error) {
	text, wrong := p.string(name)
	if wrong != nil {
		return v, wrong
	}
	v, err := parse(string(text))
	if err != nil {
		wrong = AsError(err)
		wrong.Message = name + ": " + wrong.Message
	}
	return v, wrong
}
