package rowfile_test

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/csv"
	"io"
	"strings"
	"testing"
	"unicode/utf16"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/charmap"

	"tidal/node/api"
	"tidal/node/load/rowfile"
)

// convert returns the rows of a file as KEY=VALUE| each, and its notes.
func convert(file io.Reader, o rowfile.Options) (rows, notes string, err error) {
	in, err := rowfile.Text(file, cmp.Or(o.Encoding, encoding.Nop))
	o.Stated = o.Format != ""
	if err == nil && !o.Stated {
		o.Format, err = rowfile.Detect(in)
	}
	if err != nil {
		return "", "", err
	}
	var lines bytes.Buffer
	result, err := rowfile.Convert(&lines, in, o)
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
	western, err := rowfile.ParseEncoding("Windows-1252")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		text, note string
		o          rowfile.Options
	}{
		{text: consulDump},
		{text: utf16LE(strings.ReplaceAll(consulDump, "\n", "\r\n"))},
		{text: `{"flags":7,"key":"a","value":"w6ksIDE="}` + "\n" + `{"flags":0,"key":"b","value":""}`, note: "flags of 1 row"},
		{text: `[{"LockIndex":0,"Key":"a","Flags":0,"Value":"w6ksIDE=","ModifyIndex":5},{"Key":"b","Flags":0,"Value":null}]`},
		{text: strings.ReplaceAll(consulDump, `"flags": 0,`, ""), o: rowfile.Options{Format: rowfile.Consul}},
		{text: etcdDump},
		{text: "[" + etcdRows + "]"},
		{text: etcdHeader + etcdRows + `],"more":true,"count":9}`, note: "etcd has more keys"},
		{text: strings.Replace(etcdDump, `"version":1`, `"version":"1","lease":"7587"`, 1), note: "leases of 1 row"},
		{text: "key,value\na,\"é, 1\"\nb,"},
		{text: "\ufeff" + "Key;VALUE;\r\n;;\r\na;é, 1;\r\n\r\nb;;\r\n;;\r\n"},
		{text: utf16LE("key\tvalue\r\na\té, 1\r\nb\t\r\n")},
		{text: "key|value\ra|é, 1\rb|\r"},
		{text: "sep=:\nkey:value\na:é, 1\nb:\n"},
		{text: "\"key\" , \"value\"\n a , \"é, 1\" \n b , \n"},
		{text: "key;value\na;\xe9, 1\nb;\n", o: rowfile.Options{Encoding: western}},
		{text: "Settings, 2026\n\nvalue;key\né, 1;a\n;b\n", note: "header is in line 3"},
		{text: "id;name;text\n1;a;é, 1\n2;b;\n", o: rowfile.Options{KeyColumn: "Name", ValueColumn: "text"}, note: `not loaded: "id"`},
		{text: "a\t\"é, 1\"\nb\t\n", o: rowfile.Options{NoHeader: true}, note: "line 1: the quotes around cells are removed"},
		{text: "{\n \"a\": \"\\u00e9, 1\",\n \"b\": \"\"\n}\n", note: "each field"},
		{text: "\ufeff" + "a;é, 1\n" + "\ufeff" + "b;\n", o: rowfile.Options{NoHeader: true, Separator: ';'}},
		{text: "é, 1;x;a\n;y;b\n", o: rowfile.Options{NoHeader: true, KeyColumn: "3", ValueColumn: "1"}},
	} {
		rows, notes, err := convert(strings.NewReader(c.text), c.o)
		if err != nil || rows != "a=é, 1|b=|" || !strings.Contains(notes, c.note) || (c.note == "" && notes != "") {
			t.Errorf("%q: rows %q, notes %q, %v", c.text, rows, notes, err)
		}
	}
}

func TestCellsKeepTheirBytes(t *testing.T) {
	rows, _, err := convert(strings.NewReader("key\tvalue\n007\t 1.50 \n\" k\"\t\"a\r\n\"\"b\"\"\"\nj\t{\"a\":1}\n"), rowfile.Options{})
	if want := "007= 1.50 | k=a\r\n\"b\"|j={\"a\":1}|"; rows != want || err != nil {
		t.Errorf("rows %q, %v; want %q", rows, err, want)
	}
}

func TestDoubtfulCellsAreReadAsToldOrWithANote(t *testing.T) {
	const header = "key\tvalue\n"
	for _, c := range []struct {
		text, rows, note string
		quoting          rowfile.Quoting
	}{
		{text: header + "a\t\"B\\n\nb\t3\"\n", quoting: rowfile.Verbatim, rows: `a="B\n|b=3"|`},
		{text: header + "a\t\"B\\n\nb\t3\"\n", quoting: rowfile.Quotes, rows: "a=B\\n\nb\t3|"},
		{text: header + "a\tx\r\nb\ty\rz\n", quoting: rowfile.Backslashes, rows: "a=x\r|b=y\rz|"},
		{text: header + "a\\t\t\"B\\n\\\\n\n", quoting: rowfile.Backslashes, rows: "a\t=\"B\n\\n|"},
		{text: header + "a\t\"1\n2\"\nb\t\"3\"\"\"\n", rows: "a=1\n2|b=3\"|", note: "line 2: the quotes"},
		{text: "key\tvalue\r\na\t\"all:\n\tcc\"\r\n", rows: "a=all:\n\tcc|", note: "line 2: the quotes"},
		{text: "\"key\"\t\"value\"\na\t\"Bob\"\n", rows: "a=Bob|"},
		{text: "key\tvalue\r\na\tC:\\temp\r\n", rows: `a=C:\temp|`, note: "line 2: backslashes are kept"},
		{text: header + "a\tC:\\temp\nb\tC:\\Users\n", rows: `a=C:\temp|b=C:\Users|`, note: "line 2: backslashes are kept"},
		{text: "key,value\na,\"Bob\"\nb,\\n\n\"# c\", 1\n", rows: `a=Bob|b=\n|# c= 1|`},
		{text: "key,value\n#fff,white\n", rows: "#fff=white|", note: "line 2: a line that begins with #"},
		{text: "key,value\na, \"x\"\n", rows: `a= "x"|`, note: "line 2: quotes after a space"},
		{text: `{"flags":1.50,"b":true}`, rows: "flags=1.50|b=true|", note: "each field"},
	} {
		rows, notes, err := convert(strings.NewReader(c.text), rowfile.Options{Quoting: c.quoting})
		if err != nil || rows != c.rows || !strings.Contains(notes, c.note) || (c.note == "" && notes != "") {
			t.Errorf("%q: rows %q, notes %q, %v", c.text, rows, notes, err)
		}
	}
}

func TestAmbiguousAndBrokenFilesAreRefusedWithTheCause(t *testing.T) {
	for _, c := range []struct {
		text, cause string
		o           rowfile.Options
	}{
		{text: "key;value\na;\x81\n", o: rowfile.Options{Encoding: charmap.Windows1252}, cause: "line 2 has bytes that its --encoding does not know"},
		{text: "key;value\n\x81;a\n", o: rowfile.Options{Encoding: charmap.Windows1252}, cause: "line 2 has bytes that its --encoding does not know"},
		{text: "name;text\na;1\n", cause: `line 1 has "name"; "text"`},
		{text: "a,b;c\n", o: rowfile.Options{NoHeader: true}, cause: `both ',' and ';'`},
		{text: "a,b,c\n", o: rowfile.Options{NoHeader: true}, cause: "3 columns and no header"},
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
		{text: "key\tvalue\na\t\"Bob\"\n", cause: `line 2: the quotes of "Bob" may be`},
		{text: "key\tvalue\na\t\"Seize\nb\t1\nc\t3.5\"\n", cause: "line 2: a quote either joins"},
		{text: "key|value\r\na|\"Seize\r\nc|3.5\"\r\n", cause: "line 2: a quote either joins"},
		{text: "key\tvalue\n\"a\t1\nb\"\t2\n", cause: "line 2: a quote either joins"},
		{text: "key\tvalue\n\"a\t1\"\n", cause: "line 2: without its quotes it has 1 cell"},
		{text: "key\tvalue\na\t1\\n2\n", cause: "line 2: a backslash may begin an escape"},
		{text: "key\tvalue\na\t\\N\n", cause: "line 2: a backslash may begin an escape"},
		{text: "key\tvalue\na\t\\N\n", o: rowfile.Options{Quoting: rowfile.Backslashes}, cause: "NULL"},
		{text: "key\tvalue\na\tC:\\Users\n", o: rowfile.Options{Quoting: rowfile.Backslashes}, cause: `precedes "U"`},
		{text: "key,value,note\nb, \"x, y\"\n", cause: "line 2: a space precedes a quote"},
		{text: "key,value\n# comment, text\n", cause: "line 2 looks like a comment"},
		{text: "KEY  VALUE\na    1,2\n", cause: `line 1 has "KEY `},
		{text: "KEY  ETAG  SIZE  VALUE\n", cause: `line 1 has "KEY `},
		{text: "# db\n\nexport HOST=\"x\"\n", cause: `line 1 has "# db"`},
		{text: "// rows\n{\"key\":\"a\",\"value\":\"1\"}\n", cause: "it is not JSON"},
		{text: "Here:\n```json\n[\n {\"key\":\"a\"}]\n```\n", cause: "it is not JSON"},
		{text: "db/host\nx, y\ndb/port\n1\n", cause: `line 1 has "db/host"`},
		{text: `{"a":{"b":1}}`, cause: `the field "a": value is not a string, but an object`},
		{text: `{"a":"\ud800"}`, cause: "broken escape"},
		{text: "{\"\xe9\":1}", cause: "the key is not UTF-8"},
		{text: `{"a":1,"a":2}`, cause: "another value"},
		{text: `{"id":"a"}` + "\n" + `{"id":"b"}`, cause: "more text follows"},
		{text: `{"a":"` + strings.Repeat("x", 5000) + `","key":1}`, cause: "as a row has"},
		{text: "PK\x03\x04\x14\x00", cause: "workbook"},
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
		`{"name":"a","Value":"1"}`, `{"status":404,"code":"table-not-found","detail":"x"}`, "{}",
	} {
		if format, err := rowfile.Detect(bufio.NewReader(strings.NewReader(text))); format != rowfile.JSON || err != nil {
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
		if _, _, err := convert(in, rowfile.Options{}); err == nil || in.N == 0 {
			t.Errorf("%q: %v, with %d bytes unread", start, err, in.N)
		}
	}
}

// FuzzConvert: whatever is converted is a valid batch, and a value that encoding/csv writes is read unchanged.
func FuzzConvert(f *testing.F) {
	for _, text := range []string{consulDump, etcdDump, `{"a":1}`, "key\tvalue\na\t\\n", "sep=;\nkey;value\r\na;\"\"\"\n\"\r"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if _, _, err := convert(strings.NewReader(text), rowfile.Options{}); api.CodeOf(err) == api.CodeBadRequest {
			t.Errorf("%q: %v", text, err)
		}
		value := strings.ToValidUTF8(strings.ReplaceAll(text, "\x00", ""), "")
		escaped := strings.NewReplacer(`\`, `\\`, "\t", `\t`, "\n", `\n`, "\r", `\r`).Replace(value)
		if rows, _, err := convert(strings.NewReader("key\tvalue\nk\t"+escaped), rowfile.Options{Quoting: rowfile.Backslashes, Separator: '\t'}); rows != "k="+value+"|" {
			t.Errorf("%q was read as %q: %v", escaped, rows, err)
		}
		var file bytes.Buffer
		csv.NewWriter(&file).WriteAll([][]string{{"key", "value"}, {"k", value}})
		if rows, _, err := convert(&file, rowfile.Options{Separator: ','}); rows != "k="+value+"|" {
			t.Errorf("%q was read as %q: %v", value, rows, err)
		}
	})
}
