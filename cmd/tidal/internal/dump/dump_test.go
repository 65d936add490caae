package dump_test

import (
	"bufio"
	"bytes"
	"encoding/csv"
	"io"
	"strings"
	"testing"
	"unicode/utf16"

	"tidal/cmd/tidal/internal/dump"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
)

// convert returns the rows of a file as KEY=VALUE| each, and its notes.
func convert(file io.Reader, o dump.Options) (rows, notes string, err error) {
	in, _, err := dump.Unmarked(bufio.NewReader(file))
	o.Stated = o.Format != ""
	if err == nil && !o.Stated {
		o.Format, err = dump.Detect(in)
	}
	if err != nil {
		return "", "", err
	}
	var lines bytes.Buffer
	result, err := dump.Convert(&lines, in, o)
	if err != nil {
		return "", "", err
	}
	changes, err := api.ParseChanges(lines.Bytes(), 1)
	for _, c := range changes {
		rows += c.Key + "=" + string(c.Value) + "|"
	}
	return rows, strings.Join(result.Notes, "\n"), err
}

func utf16LE(text string) string {
	out := []byte{0xff, 0xfe}
	for _, unit := range utf16.Encode([]rune(text)) {
		out = append(out, byte(unit), byte(unit>>8))
	}
	return string(out)
}

const (
	consulDump = "[\n\t{\n\t\t\"key\": \"a\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"w6ksIDE=\"\n\t},\n\t{\n\t\t\"key\": \"b\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t}\n]\n"
	etcdHeader = `{"header":{"cluster_id":14841639068965178418,"revision":3},"kvs":[`
	etcdRows   = `{"key":"YQ==","create_revision":2,"mod_revision":2,"version":1,"value":"w6ksIDE="},{"key":"Yg==","create_revision":3,"mod_revision":3,"version":1}`
	etcdDump   = etcdHeader + etcdRows + `],"count":2}` + "\n"
)

func TestEveryWayToSaveTheRowsGivesTheSameRows(t *testing.T) {
	western, err := dump.ParseEncoding("Windows-1252")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		text, note string
		o          dump.Options
	}{
		{text: consulDump},
		{text: utf16LE(strings.ReplaceAll(consulDump, "\n", "\r\n"))},
		{text: `{"flags":7,"key":"a","value":"w6ksIDE="}` + "\n" + `{"flags":0,"key":"b","value":""}`, note: "flags of 1 row"},
		{text: `[{"LockIndex":0,"Key":"a","Flags":0,"Value":"w6ksIDE=","ModifyIndex":5},{"Key":"b","Flags":0,"Value":null}]`},
		{text: strings.ReplaceAll(consulDump, `"flags": 0,`, ""), o: dump.Options{Format: dump.Consul}},
		{text: etcdDump},
		{text: "[" + etcdRows + "]"},
		{text: etcdHeader + etcdRows + `],"more":true,"count":9}`, note: "etcd has more keys"},
		{text: strings.Replace(etcdDump, `"version":1`, `"version":"1","lease":"7587"`, 1), note: "leases of 1 row"},
		{text: "key,value\na,\"é, 1\"\nb,"},
		{text: shell.ByteOrderMark + "Key;VALUE;\r\n;;\r\na;é, 1;\r\n\r\nb;;\r\n;;\r\n"},
		{text: utf16LE("key\tvalue\r\na\té, 1\r\nb\t\r\n")},
		{text: "key|value\ra|é, 1\rb|\r"},
		{text: "sep=:\nkey:value\na:é, 1\nb:\n"},
		{text: "\"key\" , \"value\"\n a , \"é, 1\" \n b , \n"},
		{text: "key;value\na;\xe9, 1\nb;\n", o: dump.Options{Encoding: western}},
		{text: "Settings, 2026\n\nvalue;key\né, 1;a\n;b\n", note: "header is in line 3"},
		{text: "id;name;text\n1;a;é, 1\n2;b;\n", o: dump.Options{KeyColumn: "Name", ValueColumn: "text"}, note: `not loaded: "id"`},
		{text: "a\t\"é, 1\"\nb\t\n", o: dump.Options{NoHeader: true}},
		{text: "é, 1;x;a\n;y;b\n", o: dump.Options{NoHeader: true, KeyColumn: "3", ValueColumn: "1"}},
	} {
		rows, notes, err := convert(strings.NewReader(c.text), c.o)
		if err != nil || rows != "a=é, 1|b=|" || !strings.Contains(notes, c.note) || (c.note == "" && notes != "") {
			t.Errorf("%q: rows %q, notes %q, %v", c.text, rows, notes, err)
		}
	}
}

func TestCellsKeepTheirBytes(t *testing.T) {
	rows, _, err := convert(strings.NewReader("key\tvalue\n007\t 1.50 \n\" k\"\t\"a\r\n\"\"b\"\"\"\nj\t{\"a\":1}\n"), dump.Options{})
	if want := "007= 1.50 | k=a\r\n\"b\"|j={\"a\":1}|"; rows != want || err != nil {
		t.Errorf("rows %q, %v; want %q", rows, err, want)
	}
}

func TestAmbiguousAndBrokenFilesAreRefusedWithTheCause(t *testing.T) {
	for _, c := range []struct {
		text, cause string
		o           dump.Options
	}{
		{text: "name;text\na;1\n", cause: `line 1 has "name"; "text"`},
		{text: "a,b;c\n", o: dump.Options{NoHeader: true}, cause: `both ',' and ';'`},
		{text: "a,b,c\n", o: dump.Options{NoHeader: true}, cause: "3 columns and no header"},
		{text: "key,value,Value\na,1,2\n", cause: "two columns are named"},
		{text: "key,value\na,1,5\n", cause: "line 2: it has 3 cells"},
		{text: "key,value\na,\"1\n2\"\nTotal\n", cause: "line 4: it has 1 cell"},
		{text: "key,value\na,1\n\na,2\n", cause: `line 4: the key "a" has another value in line 2`},
		{text: "key,value\na,1\nkey,value\n", cause: "line 3: it repeats the header"},
		{text: "key,value\na ,1\n", cause: "spaces surround the key"},
		{text: "key,value\n,1\n", cause: "line 2: the row's key is empty"},
		{text: "key,value\na,\"1\nb,2\n", cause: "line 2: a quote is not closed"},
		{text: "key,value\na,\"1\"2\n", cause: "text follows the quote"},
		{text: "key,value\na,\xe9\n", cause: "line 2: it is not UTF-8"},
		{text: "key,value\n", cause: "no rows"},
		{text: "PK\x03\x04", cause: "workbook"},
		{text: strings.Replace(consulDump, "w6ksIDE=", "on air", 1), cause: "row 1: the value is not base64"},
		{text: strings.Replace(consulDump, `"b"`, `"b","namespace":"x"`, 1), cause: "row 2 is of another namespace"},
		{text: strings.Replace(consulDump, `"b"`, `"b","delete":true`, 1), cause: `row 2: unknown field "delete"`},
		{text: strings.Replace(consulDump, `"b"`, `"b","Key":"c"`, 1), cause: "row 2: a field appears twice"},
		{text: strings.Replace(consulDump, `"b"`, "\"\xe9\"", 1), cause: "row 2 is not UTF-8"},
		{text: `[{"key":"a","flags":0}]`, cause: "the value is missing"},
		{text: strings.TrimSuffix(consulDump, "]\n"), cause: "cut off after 2 rows"},
		{text: consulDump + "]", cause: "invalid after 2 rows"},
		{text: strings.Replace(etcdDump, `,"value":"w6ksIDE="`, "", 1), cause: "--keys-only"},
		{text: `{"header":{},"deleted":1}`, cause: `no field "deleted"`},
	} {
		if rows, _, err := convert(strings.NewReader(c.text), c.o); err == nil || !strings.Contains(err.Error(), c.cause) {
			t.Errorf("%q: rows %q, %v; want %q", c.text, rows, err, c.cause)
		}
	}
}

func TestOwnRowsAreNeverTakenForADump(t *testing.T) {
	for _, text := range []string{
		`{"key":"flags","value":"ODA4MA=="}`, ` [{"key":"header","version":"1-2","value":"ODA4MA=="}]`, `{"rows":[{"key":"kvs","value":""}]}`, "\n",
	} {
		if format, err := dump.Detect(bufio.NewReader(strings.NewReader(text))); format != dump.JSON || err != nil {
			t.Errorf("%q: %s, %v", text, format, err)
		}
	}
}

// endless repeats a byte.
type endless byte

func (e endless) Read(p []byte) (int, error) {
	return copy(p, bytes.Repeat([]byte{byte(e)}, len(p))), nil
}

func TestEndlessRowIsRefusedAtTheLimit(t *testing.T) {
	for start, more := range map[string]endless{"key,value\na,\"": 'x', "key,value\na": ',', `[{"flags":0,"value":"`: 'A'} {
		in := &io.LimitedReader{R: io.MultiReader(strings.NewReader(start), more), N: 2 * api.MaxBatch}
		if _, _, err := convert(in, dump.Options{}); err == nil || in.N == 0 {
			t.Errorf("%q: %v, with %d bytes unread", start, err, in.N)
		}
	}
}

// FuzzConvert: whatever is converted is a valid batch, and a value that encoding/csv writes is read unchanged.
func FuzzConvert(f *testing.F) {
	for _, text := range []string{consulDump, etcdDump, "sep=;\nkey;value\r\na;\"\"\"\n\"\r"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, _, err := convert(strings.NewReader(text), dump.Options{}); api.CodeOf(err) == api.CodeBadRequest {
			t.Errorf("%q: %v", text, err)
		}
		value := strings.ToValidUTF8(strings.ReplaceAll(text, "\x00", ""), "")
		var file bytes.Buffer
		csv.NewWriter(&file).WriteAll([][]string{{"key", "value"}, {"k", value}})
		if rows, _, err := convert(&file, dump.Options{Separator: ','}); rows != "k="+value+"|" {
			t.Errorf("%q was read as %q: %v", value, rows, err)
		}
	})
}
