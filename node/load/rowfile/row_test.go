package rowfile_test

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/load/rowfile"
)

func TestParseRow(t *testing.T) {
	sized := func(n int) string { return `{"key":"k","value":"` + strings.Repeat("v", n) + `"}` }
	for line, want := range map[string]string{
		`{"key":"k","value":1.50e3}`:                          "k=1.50e3 0s ()",
		` { "ttl" : "90s" , "value" : false , "key" : "k" } `: "k=false 1m30s (a ttl)",
		`{"key_base64":"/w==","value":""}`:                    "(a key that is not UTF-8)",
		sized(api.MaxValue):                                   "0s ()",
		sized(api.MaxHistoryValue - 5):                        "(a value of 1572859 bytes",
		sized(api.MaxHistoryValue - 4):                        "line 7: the row's value has 1572860 bytes: the limit is 1048576, and 1572859",
		sized(api.MaxHistoryValue + 1):                        "line 7: the row's value has 1572865 bytes",
		`{"key":"k","value":null}`:                            "line 7: value is not a string, but null",
		`{"key":"k","value":"","ttl":30}`:                     `line 7: ttl: "30" is not`,
		`{"key":"k","delete":true,"ttl":"1h"}`:                "none with delete",
		`{"key":"k","value":"","ttl":"1h","ttl":"2h"}`:        "one ttl at most",
		`{"key":"k","value":1} {"key":"l","value":2}`:         "line 7: ",
		`{"key":"k","version":"1-2"}`:                         "--keys-only",
	} {
		row, err := rowfile.ParseRow([]byte(line), 7)
		got := fmt.Sprintf("%s=%.20s %s (%s)", row.Key, row.Value, row.TTL, row.HistoryOnly())
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%.60s: %s, want %s", line, got, want)
		}
	}
}

// FuzzParseRow: a batch reads the text of a row as the same row.
func FuzzParseRow(f *testing.F) {
	f.Add(`{"table":"t","etag":"x","key":"k","value":-1}`)
	f.Add(`{"ttl":"1h","key":"k","value":true}`)
	f.Fuzz(func(t *testing.T, text string) {
		line, _, _ := strings.Cut(text, "\n")
		row, err := rowfile.ParseRow([]byte(line), 1)
		if err != nil || row.NeedsTxn() {
			return
		}
		changes, err := api.ParseChanges(row.Text, 1)
		if err != nil || changes[0].Key != row.Key || string(changes[0].Value) != string(row.Value) {
			t.Errorf("%q became %q: %v", line, row.Text, err)
		}
	})
}

func TestLargestRowOfAListFitsABatch(t *testing.T) {
	const size = api.MaxHistoryValue - 100
	in, err := rowfile.Lines(strings.NewReader(`{"rows":[{"key":"k","value":"` + strings.Repeat(`\u0000`, size) + `"}]}`))
	if err != nil {
		t.Fatal(err)
	}
	line, err := io.ReadAll(in.Reader)
	if err != nil || len(line) > api.MaxBatch {
		t.Fatalf("%d bytes, %v", len(line), err)
	}
	if row, err := rowfile.ParseRow(line, 1); err != nil || string(row.Value) != strings.Repeat("\x00", size) {
		t.Errorf("a value of %d bytes, %v", len(row.Value), err)
	}
}
