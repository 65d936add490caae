package rowfile

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"golang.org/x/text/encoding"

	"tidal/node/api"
)

// Format is the format of a file of rows.
type Format string

// The formats.
const (
	JSON   Format = "json"   // tidal's own, which needs no conversion
	CSV    Format = "csv"    // with any separator, so also TSV
	Consul Format = "consul" // of consul kv export
	Etcd   Format = "etcd"   // of etcdctl get -w json
	Object Format = "object" // one JSON object, whose fields are the keys
)

// headBytes is the length of the prefix that decides a file's format. A pipe is not read beyond it before its rows are sent.
const headBytes = 4096

// Detect returns the format of UTF-8 text without consuming any. It reports another format than JSON only for text that
// is invalid as JSON rows, so that the meaning of those never changes.
func Detect(in *bufio.Reader) (Format, error) {
	head, err := peek(in, headBytes)
	if err != nil {
		return "", err
	}
	head = bytes.TrimLeft(head, " \t\r\n")
	if len(head) > 0 && head[0] != '{' && head[0] != '[' {
		return CSV, nil
	}
	switch names := firstNames(head); {
	case isFlat(names) && head[0] == '{' && !isEtcdResponse(names):
		return Object, nil
	case slices.Contains(names, "flags"):
		return Consul, nil
	case isEtcdResponse(names), slices.Contains(names, "create_revision"):
		return Etcd, nil
	}
	return JSON, nil
}

// peek returns the next n bytes, or all if there are fewer.
func peek(in *bufio.Reader, n int) ([]byte, error) {
	head, err := in.Peek(min(n, in.Size()))
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return head, err
}

// firstNames returns the field names of the first JSON object in lower case, as far as head has them.
func firstNames(head []byte) (names []string) {
	d := json.NewDecoder(bytes.NewReader(bytes.TrimLeft(head, "[ \t\r\n")))
	if open, err := d.Token(); err != nil || open != json.Delim('{') {
		return nil
	}
	for d.More() {
		token, _ := d.Token() // after an error, Decode fails too
		name, _ := token.(string)
		names = append(names, strings.ToLower(name))
		if d.Decode(new(json.RawMessage)) != nil {
			break
		}
	}
	return names
}

// Options say how to read a file. All but the first two apply only to CSV.
type Options struct {
	Format Format
	Stated bool // the user has named the format

	KeyColumn, ValueColumn string // names, or with NoHeader numbers from 1; "": key and value, or 1 and 2
	Separator              byte   // 0: the only one that fits
	NoHeader               bool
	Encoding               encoding.Encoding // for Text; encoding.Nop is UTF-8
	Quoting                Quoting
}

// Result describes a converted file.
type Result struct {
	Unit  string   // what the number of an output line is in the file: "line" or "row"
	Notes []string // name what the file has and the rows lack
}

// Convert writes the rows of a file as lines for ParseRow. After an error the output is incomplete.
func Convert(w io.Writer, in *bufio.Reader, o Options) (Result, error) {
	out := &output{w: bufio.NewWriter(w), Result: Result{Unit: "row"}, seen: map[digest]origin{}}
	var err error
	switch o.Format {
	case CSV:
		out.Unit = "line"
		err = convertCSV(out, in, o)
	case Consul:
		err = convertConsul(out, in)
	case Etcd:
		err = convertEtcd(out, in, o.Stated)
	case Object:
		err = convertObject(out, in, o.Stated)
	default:
		err = fmt.Errorf("the format %q has no conversion", o.Format)
	}
	if err == nil && len(out.seen) == 0 {
		err = errors.New("it has no rows")
	}
	if err != nil {
		return Result{}, err
	}
	return out.Result, out.w.Flush()
}

// digest stands for a key or a value, so that a large file needs little memory.
type digest [16]byte

func digestOf(b []byte) digest {
	sum := sha256.Sum256(b)
	return digest(sum[:len(digest{})])
}

// origin is the first row with a key.
type origin struct {
	number int
	value  digest
}

// output validates and writes rows.
type output struct {
	Result

	w       *bufio.Writer
	written int // lines
	seen    map[digest]origin
}

// add writes a row on the line with its number, so that later errors name its place in the file.
func (o *output) add(number int, key, value []byte) error {
	row := Row{Change: api.Change{Key: string(key), Value: value}}
	if err := row.check(); err != nil {
		return fmt.Errorf("%s %d: %w", o.Unit, number, err)
	}
	k := digestOf(key)
	v := digestOf(value)
	if first, known := o.seen[k]; !known {
		o.seen[k] = origin{number, v}
	} else if first.value != v {
		return fmt.Errorf("%s %d: the key %.100q has another value in %s %d", o.Unit, number, key, o.Unit, first.number)
	}
	for o.written++; o.written < number; o.written++ {
		_ = o.w.WriteByte('\n') // the next write repeats the error
	}
	_, err := o.w.Write(api.AppendChange(o.w.AvailableBuffer(), &row.Change))
	return err
}

func (o *output) notef(format string, args ...any) {
	o.Notes = append(o.Notes, fmt.Sprintf(format, args...))
}
