//go:build unix

package main

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// timeOfTrimming is long enough for a table to delete the history that it does not keep.
const timeOfTrimming = 150 * time.Second

func (s *site) putRow(cl *client.Client, key string, value []byte) api.Version {
	s.Helper()
	version, err := cl.Put(s.Context(), "orders", key, value, client.WriteOptions{})
	s.check(err)
	return version
}

func (s *site) compactAs(cl *client.Client, version api.Version) {
	s.Helper()
	_, err := cl.Compact(s.Context(), "orders", version)
	s.check(err)
}

func (s *site) connectWriter() *client.Client {
	s.Helper()
	s.do("access grant shop=writer --table orders")
	return s.connect("shop")
}

func TestNewTablesHaveHistoryAndCommandsAskBeforeTheyDestroy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.expect("tables create books -o json", 0, `"history": "1h"`)
		s.expect("tables create books --no-history", 1, "exists with history")
		s.expect("tables create both --no-history --history 2h", 2, "exclude each other")

		// A repeated creation leaves every kind of table as it is.
		s.do("tables create day --history 24h")
		s.do("tables create bulk --no-history")
		s.expect("tables create day -o json", 0, `"history": "24h"`)
		s.expect("tables create bulk", 0, "it has no history")

		s.do("rows put bulk a/1 value")
		s.expect("rows remove bulk --prefix a/", 7, "no history to undo")
		s.expect("rows remove bulk --prefix a/ --yes", 0, "deleted 1 row")

		s.expect("tables replicas books 1", 7, "deletes 2 of the 3 replicas")
		s.expect("tables history day 2h", 7, "from 24h to 2h")
		s.expect("tables history day --keep 0", 7, "no longer keeps")
		s.expect("tables history --default --keep 0", 7, "table books no longer keeps")
		s.expect("tables show day -o json", 0, `(?s)"history": "24h".*"keep_seconds": 86400`)

		s.expect("backup create s3://backups/full.gz", 2, "--recipient is missing")
	})
}

func TestRetentionOutlastsAWritersCompactionButNotAnAdmins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		writer := s.connectWriter()
		compactAfterMistake := func() api.Version {
			good := s.putRow(writer, "host", []byte("good"))
			s.compactAs(writer, s.putRow(writer, "host", []byte("mistake")))
			s.pass(timeOfTrimming)
			return good
		}

		good := compactAfterMistake()
		s.expect("rows get orders host --at "+good.String(), 0, "good")

		// The next owner finishes what the admin has asked for.
		s.do("tables handover orders --to a")
		s.expect("tables compact orders --yes", 0, "the space returns")
		s.do("tables handover orders --to b")
		s.expect("rows get orders host --at "+good.String(), 1, "compacted")
		s.pass(timeOfTrimming)
		s.expect("rows get orders host --at "+good.String(), 1, "compacted")

		good = compactAfterMistake()
		s.expect("rows get orders host --at "+good.String(), 0, "good")
	})
}

func TestKeptHistoryFillsNoTableOfKubernetes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		writer := s.connectWriter()
		s.do("tables limit orders --size 256KiB")
		value := bytes.Repeat([]byte("v"), 32<<10)

		// Another writer cannot make room at the cost of the retention, but an admin can.
		var err error
		for round := 0; err == nil && round < 20; round++ {
			var version api.Version
			if version, err = writer.Put(s.Context(), "orders", "object", value, client.WriteOptions{}); err == nil {
				s.compactAs(writer, version)
			}
		}
		if api.CodeOf(err) != api.CodeTableFull {
			t.Fatalf("the last put: %v", err)
		}
		s.do("tables compact orders --yes")
		s.putRow(writer, "object", []byte("at once"))
		s.pass(timeOfTrimming)

		for range 20 {
			s.putRow(writer, "object", value)
			s.compactAs(writer, s.putRow(writer, "compact_rev_key", []byte("1")))
			s.pass(30 * time.Second)
		}
	})
}

func TestScannedVersionsInABatchAreObeyedOrRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		writer := s.connectWriter()
		stale := s.putRow(writer, "job", []byte("older"))
		current := s.putRow(writer, "job", []byte("newer"))
		ofAnotherTable := api.Version{Table: current.Table + 1, Index: 1}

		for _, c := range []struct {
			fields  string
			version api.Version
			want    api.Code
		}{
			{`"delete":true`, stale, api.CodeBadRequest},
			{`"value":"lost update"`, stale, api.CodePreconditionFailed},
			{`"value":"written back"`, current, ""},
			{`"value":"copied"`, ofAnotherTable, ""},
		} {
			line := fmt.Appendf(nil, `{"key":"job",%s,"version":"%s"}`, c.fields, c.version)
			_, err := writer.BatchLines(s.Context(), "orders", line, client.BatchOptions{})
			if api.CodeOf(err) != c.want {
				t.Errorf("%s: %v, want %q", line, err, c.want)
			}
		}

		// A list is a copy, so its load replaces newer rows.
		file := filepath.Join(s.dir, "rows.json")
		s.check(os.WriteFile(file, []byte(s.expect("rows list orders -o json", 0, "copied")), 0o600))
		s.putRow(writer, "job", []byte("mistake"))
		s.do("rows load orders " + file)
		s.expect("rows get orders job", 0, "^copied$")

		s.check(os.WriteFile(filepath.Join(s.dir, "rows.csv"), []byte("key,value,If_Version\njob,lost update,"+stale.String()+"\n"), 0o600))
		s.expect("rows load orders DIR/rows.csv", 1, "would not obey the column")
		s.do("rows load orders DIR/rows.csv --key-column key --value-column value")
	})
}

func TestListShowsOneVersionAndWholeValues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		writer := s.connectWriter()
		s.putRow(writer, "a", bytes.Repeat([]byte("v"), api.PageBytes))
		s.putRow(writer, "z", []byte("before"))

		// The first row fills a page and every buffer, so it is printed before the next page is read.
		var printed strings.Builder
		a := s.app(&printed)
		a.Stdout = interruptedOutput{&printed, func() { s.putRow(writer, "z", []byte("after")) }}
		s.check(a.runLine(s.Context(), strings.Fields("tidal rows list orders")))

		if want := "KEY  VALUE\na    " + strings.Repeat("v", api.PageBytes) + "\nz  before\n"; printed.String() != want {
			t.Errorf("the list has %d bytes, and ends with %q", printed.Len(), lastWord(printed.String()))
		}
	})
}

func TestListedRowExpiresAlsoIfItsLeaseEndsDuringTheList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.putRow(s.connectWriter(), "a", bytes.Repeat([]byte("v"), api.PageBytes))
		s.do("rows put orders session ada --ttl 5s")

		// The first row is printed before the next page is read, and the lease ends meanwhile.
		var printed strings.Builder
		a := s.app(&printed)
		a.Stdout = interruptedOutput{&printed, func() { s.pass(10 * time.Second) }}
		s.check(a.runLine(s.Context(), strings.Fields("tidal rows list orders -o ndjson")))

		if last := lastWord(printed.String()); last != `{"key":"session","value":"ada","ttl":"1s"}` {
			t.Errorf("the list ends with %.100s", last)
		}
	})
}

// interruptedOutput lets something happen before each write.
type interruptedOutput struct {
	text   *strings.Builder
	before func()
}

func (o interruptedOutput) Write(p []byte) (int, error) {
	o.before()
	return o.text.Write(p)
}
