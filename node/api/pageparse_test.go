package api_test

import (
	"bytes"
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
)

func samplePages() []string {
	return []string{
		`{"rows":[]}`,
		`{"rows":[],"keys":[{"key":"a","version":"2-1"}]}`,
		`{"rows":[{"key":"é\n\"]","version":"2-1f","value_base64":""},{"key":"b","version":"2-2","value_base64":"AP8="}],"next":"b","version":"2-20"}`,
		`{"rows":[{"key":"","version":"2-1","value_base64":"dg==","key_base64":"/w==","lease":"000000000000000a"}],"next_base64":"/w=="}`,
		`{"rows":[{"key":"a","version":"2-1","value_base64":"dg==","of_a_later_release":[1]}]}`,
		`{ "rows": [{"key":"a","version":"2-1","value_base64":null}]}`,
		`{"rows":[{"key":"a","version":"2-1","value_base64":"dg=="}`,
		`{"rows":[{"key":"a","version":"2-1","value_base64":"dg=="}]`,
		`{"rows":[{"key":"a"}{"key":"b"}]}`,
	}
}

func FuzzParsePage(f *testing.F) {
	for _, body := range samplePages() {
		f.Add([]byte(body))
	}

	f.Fuzz(func(t *testing.T, body []byte) {
		var want api.Page
		wantErr := json.Unmarshal(body, &want)
		got, err := api.ParsePage(body)

		// No node repeats a field, and the two decoders need not agree on which one counts.
		hasOneList := bytes.Count(bytes.ToLower(body), []byte(`"rows"`)) == 1
		if difference := cmp.Diff(want, got); err == nil && wantErr == nil && hasOneList && difference != "" {
			t.Errorf("%s:\n%s", body, difference)
		}
	})
}

func TestPageIsParsedAsByTheStandardDecoder(t *testing.T) {
	for _, body := range samplePages() {
		var want api.Page
		wantErr := json.Unmarshal([]byte(body), &want)
		got, err := api.ParsePage([]byte(body))

		if (err == nil) != (wantErr == nil) {
			t.Errorf("%s: the error is %v, want %v", body, err, wantErr)
		}
		if difference := cmp.Diff(want, got); err == nil && difference != "" {
			t.Errorf("%s:\n%s", body, difference)
		}
	}
}
