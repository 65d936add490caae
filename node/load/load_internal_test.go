package load

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/load/rowfile"
)

// Rows are read as lines, in whichever of the usual forms they come.
func TestRowsAreReadAsLinesFromEveryUsualForm(t *testing.T) {
	const want = `{"key":"a","value":"[1, 2]"}` + "\n" + `{"key":"b","delete":true}` + "\n"
	for _, text := range []string{
		want,
		"\ufeff" + want,
		`[{"key":"a","value":"[1, 2]"},{"key":"b","delete":true}]`,
		"\ufeff" + "\n[\r\n  {\"key\": \"a\",\r\n \"value\": \"[1, 2]\"},\n {\"key\":\"b\",\"delete\":true}\n]\n",
		`{"rows":[{"key":"a","value":"[1, 2]"},{"key":"b","delete":true}],"next":"b"}`,
	} {
		in, err := rowfile.Lines(strings.NewReader(text))
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}
		if got, err := io.ReadAll(in); err != nil || string(got) != want {
			t.Errorf("%q: %q, %v", text, got, err)
		}
	}
}

// readRows returns the changes in a load's input, as lines.
func readRows(r io.Reader) (string, error) {
	var out []byte
	l := Load{BatchLines: 2}
	err := l.each(r, func(rows []rowfile.Row) error {
		for i := range rows {
			out = api.AppendChange(out, &rows[i].Change)
		}
		return nil
	})
	return string(out), err
}

func TestErrorsOfAnArrayNameTheLineInTheFile(t *testing.T) {
	const row = `{"key":"a","value":"1"}`
	for text, want := range map[string]string{
		"[\n {\n  \"key\": \"a\",\n  \"flags\": 0\n }\n]": `row 1: line 4: unknown field "flags"`,
		"[" + row + ",\n\n{\n\"key\":\"b\"\n}]":           "row 2: line 3: it needs exactly one of",
		"[" + row + `,{"key`:                              "row 2: line 1: a field's name does not end",
		"[" + row:                                         "ends after row 1 without a ]",
		"[" + row + ",\n]":                                "line 2: a comma follows the last row",
		"[" + row + "\n" + row + "]":                      "line 2: a comma or ] is missing",
		`[{"key":"a","value":{"b":1}}]`:                   "value is not a string, but an object",
		`{"rows":[],"keys":[{"key":"a"}]}`:                "keys_only",
		`{"rows":[{"table":"t","key":"a","etag":"1-2","version":"1-2"}]}`: "--keys-only",
		`{"rows":[` + row + "]":                              "its end is missing",
		`{"table":"t","etag":"1-2","key":"a","delete":true}`: `unknown field "table"`,
	} {
		if _, err := readRows(strings.NewReader(text)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", text, err, want)
		}
	}
}

func TestEndlessRowIsRefusedAtTheLimit(t *testing.T) {
	for start, more := range map[string]string{`[{"key":"k","value":"`: "x", `{"rows":`: `{"a":`, `[`: `[`, `[{"key":`: `{"a":`, `{"rows":[],"a":`: "["} {
		read := 0
		endless := readerFunc(func(p []byte) (int, error) {
			read += len(p)
			if read > 2*api.MaxBatch {
				t.Fatalf("%s: %d bytes were read", start, read)
			}
			return copy(p, strings.Repeat(more, len(p)/len(more)+1)), nil
		})
		if _, err := readRows(io.MultiReader(strings.NewReader(start), endless)); err == nil {
			t.Errorf("%s: no error", start)
		}
	}
}

// FuzzLoadArray: an array that is accepted has the rows that a JSON decoder finds in it.
func FuzzLoadArray(f *testing.F) {
	f.Add(`{"key":"a","value":"\"}"}, {"table":"t","etag":"x","key":"b","value":""}`)
	f.Fuzz(func(t *testing.T, rows string) {
		got, err := readRows(strings.NewReader("[" + rows + "]"))
		if err != nil {
			return
		}
		var want []json.RawMessage
		if err = json.Unmarshal([]byte("["+rows+"]"), &want); err != nil || len(want) != strings.Count(got, "\n") {
			t.Errorf("%q was read as %q: %v", rows, got, err)
		}
	})
}

func TestMalformedSavedRowsAreRefused(t *testing.T) {
	const row = `{"key":"a","value":"1"}`
	for text, cause := range map[string]string{
		row + row:                  "--data-binary",
		row + "\r" + row:           "carriage return",
		"[" + row + "]":            "JSON array",
		`{"key":"a","value":"1",}`: "comma",
	} {
		if _, err := api.ParseChanges([]byte(text), 1); err == nil || !strings.Contains(err.Error(), cause) {
			t.Errorf("%q: %v, want %q", text, err, cause)
		}
	}
	for _, one := range []string{"[" + row + "]\n", `{"rows":[` + row + `],"next":"a"}` + "\n"} {
		for n := 1; n <= 2; n++ { // the rows of a second array must not be dropped silently
			in, err := rowfile.Lines(strings.NewReader(strings.Repeat(one, n)))
			if err == nil {
				_, err = io.ReadAll(in)
			}
			if (err == nil) != (n == 1) {
				t.Errorf("%d times %q: %v", n, one, err)
			}
		}
	}
}

func TestRowsThatNoBatchTakesGoIntoTransactions(t *testing.T) {
	lines := func(n int, fields string) (text string) {
		for i := range n {
			text += fmt.Sprintf(`{"key":"%d/%d",%s}`+"\n", n, i, fields)
		}
		return text
	}
	const plain, expiring = `"value":""`, `"value":"","ttl":"1h"`
	large := `"value":"` + strings.Repeat("v", api.MaxValue+1) + `"`
	for name, c := range map[string]struct {
		text string
		want []int
	}{
		"plain":      {lines(300, plain), []int{300}},
		"ttl":        {lines(130, expiring), []int{128, 2}},
		"mixed":      {lines(2, plain) + lines(1, expiring) + lines(3, plain), []int{6}},
		"late ttl":   {lines(200, plain) + lines(1, expiring), []int{200, 1}},
		"same key":   {lines(1, expiring) + lines(1, plain), []int{1, 1}},
		"if_version": {lines(1, expiring) + lines(2, plain+`,"if_version":"1-2"`), []int{1, 2}},
		"large":      {lines(2, large), []int{1, 1}},
	} {
		rows, err := parseRows([]byte(c.text), 1)
		if err != nil {
			t.Fatal(name, err)
		}
		if err = (&Load{Whole: true}).inspect(rows); (err == nil) != (len(c.want) == 1) {
			t.Errorf("%s with --whole: %v", name, err)
		}
		var got []int
		for len(rows) > 0 {
			n := firstRequest(rows)
			got, rows = append(got, n), rows[n:]
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: requests of %v rows, want %v", name, got, c.want)
		}
	}
}

// readerFunc is a function as an io.Reader.
type readerFunc func(p []byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }
