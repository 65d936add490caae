package api_test

import (
	"strings"
	"testing"

	"tidal/node/api"
)

func TestRowLinesRefuseImpossibleHeadsAndKeys(t *testing.T) {
	const row = `{"key":"k","value":"",`
	for line, want := range map[string]string{
		row + `"created":1,"modified":2}`:                               "has a value, created, modified and writes",
		row + `"created":3,"modified":2,"writes":1}`:                    "before it is created",
		row + `"created":0,"modified":2,"writes":1}`:                    "above 0",
		row + `"created":1,"modified":2,"writes":1,"lease":"x"}`:        "16 hex digits",
		row + `"key_base64":"/w=="}`:                                    "two keys",
		`{"key_base64":"/w","value":""}`:                                "key_base64 is not in base64",
		`{"key":"","value":""}`:                                         "empty",
		`{"key":"k","delete":true,"created":1,"modified":1,"writes":1}`: "has a value",
	} {
		if _, err := api.ParseRowLine([]byte(line), 1); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, want %q", line, err, want)
		}
	}
	if _, err := api.ParseChanges([]byte(row+`"lease":"1"}`), 1); err == nil {
		t.Error("a batch ignores a lease")
	}
}

func FuzzRowLine(f *testing.F) {
	f.Add([]byte(`{"key":"","key_base64":"/w==","value":"v","created":1,"modified":2,"writes":2,"lease":"8000000000000001"}`))
	f.Add([]byte(`{"key_base64":"AA==","delete":true}`))
	f.Fuzz(func(t *testing.T, line []byte) {
		c, err := api.ParseRowLine(line, 1)
		if err != nil {
			return
		}
		again, err := api.ParseRowLine(api.AppendChange(nil, &c), 1)
		if err != nil || again.Key != c.Key || again.Delete != c.Delete || !again.Same(&c) {
			t.Errorf("%+v came back as %+v, %v", c, again, err)
		}
	})
}
