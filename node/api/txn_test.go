package api_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
)

func sampleTxn() api.Txn {
	v := api.Version{Table: 2, Index: 31}
	return api.Txn{
		If: []api.Condition{{Key: "a", Exists: new(false)}, {Key: "\xff", Version: v}, {Key: "c", Created: v}, {Key: "d", Value: []byte{}}},
		Then: []api.Operation{
			{Key: "a", Value: []byte("<\n\"é>"), TTL: 1500 * time.Millisecond},
			{Key: "\xfe", Value: []byte{0xff}, Lease: 1 << 63},
			{Prefix: "p/", Delete: true},
		},
		Else: []api.Operation{{Prefix: "q/", Get: true, Limit: 7, KeysOnly: true}},
	}
}

func TestTxnSurvivesJSON(t *testing.T) {
	want := sampleTxn()
	text, err := json.MarshalIndent(want, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	var got api.Txn
	if err = json.Unmarshal([]byte(strings.ReplaceAll(string(text), "\n", "\r\n")), &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s\n%s", text, diff)
	}
}

func TestInvalidTxnIsRefusedWithItsLine(t *testing.T) {
	for body, want := range map[string]string{
		``:                                     "line 1: a transaction is not a JSON object",
		"\xef\xbb\xbf{}":                       "byte order mark",
		`{} {}`:                                "unexpected data",
		`{"compare":[]}`:                       `unknown field "compare"`,
		`{"If":[]}`:                            `unknown field "If"`,
		`{"if":[],"if":[]}`:                    "appears twice",
		`{"if":{}}`:                            "if is not a JSON array",
		"{\n\"if\":[\n{\"key\":\"a\"}]}":       "line 3: a condition has a key, and exactly one of",
		`{"if":[{"key":"a","version":"7"}]}`:   `version: "7" is not a version`,
		`{"if":[{"key":"a","version":"2-0"}]}`: "is not a version",
		`{"if":[{"key":"a","exists":"no"}]}`:   "neither true nor false",
		`{"if":[{"key":"a","exists":true,"value":"x"}]}`:                "exactly one of",
		`{"then":[{"key":"a"}]}`:                                        "needs a value",
		`{"then":[{"key":"a","delete":false}]}`:                         "needs a value",
		`{"then":[{"prefix":"","delete":true}]}`:                        "not empty",
		`{"then":[{"key":"a","prefix":"a","get":true}]}`:                "either a key or a prefix",
		`{"then":[{"prefix":"a","value":"x"}]}`:                         "a put takes no prefix",
		`{"then":[{"key":"a","get":true,"delete":true}]}`:               "a get takes no delete",
		`{"then":[{"key":"a","delete":true,"if_version":"2-1"}]}`:       `unknown field "if_version"`,
		`{"then":[{"key":"a","value":"x","value_base64":"eA=="}]}`:      `"value" appears twice`,
		`{"then":[{"key":"a","value":"x","ttl":30}]}`:                   "ttl is not a string",
		`{"then":[{"key":"a","value":"x","ttl":"30"}]}`:                 "not a positive duration",
		`{"then":[{"key":"a","value":"x","ttl":"1s","lease":"1"}]}`:     "exclude each other",
		`{"then":[{"key":"a","value":"\ud800"}]}`:                       "broken escape",
		"{\"then\":[{\"key\":\"\xff\",\"value\":\"\"}]}":                "not UTF-8",
		`{"then":[{"prefix":"a","get":true,"limit":0}]}`:                "from 1 to 10000",
		`{"then":[` + strings.Repeat(`{"key":"a","get":true},`, 40_000): "too many entries",
	} {
		var txn api.Txn
		if err := txn.UnmarshalJSON([]byte(body)); api.CodeOf(err) == "" || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80q: %v, want %q", body, err, want)
		}
	}
}

func FuzzTxn(f *testing.F) {
	seed, err := json.Marshal(sampleTxn())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Fuzz(func(t *testing.T, body []byte) {
		var first, second api.Txn
		if first.UnmarshalJSON(body) != nil {
			return
		}
		text, err := json.Marshal(first)
		if err == nil {
			err = second.UnmarshalJSON(text)
		}
		if diff := cmp.Diff(first, second); err != nil || diff != "" {
			t.Errorf("%q became %q: %v\n%s", body, text, err, diff)
		}
	})
}

func TestRevisionSurvivesJSON(t *testing.T) {
	v := api.Version{Table: 2, Index: 31}
	want := api.Revision{Version: v, Changes: []api.RowChange{
		{HistoryRow: api.HistoryRow{Key: "\xff", Value: []byte{}, Version: v, Created: v, Lease: 10}},
		{HistoryRow: api.HistoryRow{Key: "a", Version: v}, Deleted: true, Previous: &api.HistoryRow{Key: "a", Value: []byte{0xfe}, Version: v}},
	}}
	const line = `{"version":"2-1f","changes":[{"key_base64":"/w==","value":"","version":"2-1f","created":"2-1f","lease":"000000000000000a"},` +
		`{"key":"a","version":"2-1f","deleted":true,"previous":{"key":"a","value_base64":"/g==","version":"2-1f"}}]}`
	if text, err := json.Marshal(want); err != nil || string(text) != line {
		t.Errorf("%s, %v", text, err)
	}
	var got api.Revision
	if err := json.Unmarshal([]byte(line), &got); err != nil || !cmp.Equal(want, got) {
		t.Errorf("%v\n%s", err, cmp.Diff(want, got))
	}
}

func TestConditionOfADeleteIsIfVersionAndNotVersion(t *testing.T) {
	want := api.Change{Key: "a", Delete: true, IfVersion: api.Version{Table: 2, Index: 31}}
	got, err := api.ParseChanges(api.AppendChange(nil, &want), 1)
	if diff := cmp.Diff([]api.Change{want}, got); err != nil || diff != "" {
		t.Errorf("%v\n%s", err, diff)
	}
	if _, err = api.ParseChanges([]byte(`{"key":"b","delete":true,"version":"2-1f"}`), 1); api.CodeOf(err) != api.CodeBadRequest {
		t.Errorf("a delete with a version: %v", err)
	}
	if _, err = api.ParseChanges([]byte(`{"key":"a","delete":true,"if_version":""}`), 1); api.CodeOf(err) != api.CodeBadRequest {
		t.Errorf("an empty if_version: %v", err)
	}
}
