package rows

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"io"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/load/rowfile"
)

// readRows returns the changes in a load's input, as lines.
func readRows(r io.Reader) (string, error) {
	in, err := rowfile.Lines(r)
	if err != nil {
		return "", err
	}
	text, err := io.ReadAll(in)
	if err != nil {
		return "", err
	}

	var out []byte
	for line := range bytes.SplitSeq(bytes.TrimSpace(text), []byte("\n")) {
		row, err := rowfile.ParseRow(line, 1)
		if err != nil {
			return "", err
		}
		out = api.AppendChange(out, &row.Change)
	}
	return string(out), nil
}

func TestLoadTakesTheOutputOfCommandsAndGzip(t *testing.T) {
	const want = `{"key":"a","value":"} \"etag\""}` + "\n"
	row := rowOut{Table: "t", Key: "a", ETag: `"1-2"`, Version: "1-2", Size: new(int64(8)), Node: "a", Value: new(`} "etag"`)}
	line, err1 := json.Marshal(row)
	indented, err2 := json.MarshalIndent(row, "", "  ")
	list, err3 := json.MarshalIndent(map[string][]rowOut{"rows": {row}}, "", "  ")
	if err := errors.Join(err1, err2, err3); err != nil {
		t.Fatal(err)
	}
	for _, text := range [][]byte{line, indented, list} {
		var packed bytes.Buffer
		w := gzip.NewWriter(&packed)
		w.Write(text)
		w.Close()
		for _, in := range [][]byte{text, packed.Bytes()} {
			if got, err := readRows(bytes.NewReader(in)); got != want || err != nil {
				t.Errorf("%q: %q, %v", in, got, err)
			}
		}
		if _, err := readRows(bytes.NewReader(packed.Bytes()[:packed.Len()-3])); err == nil || !strings.Contains(err.Error(), "gzip") {
			t.Errorf("cut gzip of %s: %v", text, err)
		}
	}
}
