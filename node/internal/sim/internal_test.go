package sim

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/rafthost"
	"tidal/node/internal/state/table"
)

// put returns a write and the entry of the log that holds it.
func put(index uint64, id byte, key, value string) (*wire.Command, rafthost.Entry) {
	c := &wire.Command{Op: api.OpPut, ID: api.RequestID{id}, Key: key, Value: []byte(value)}
	return c, rafthost.Entry{Index: index, Term: 1, Data: wire.AppendCommand(nil, c)}
}

// ifMatch is entry 5, which asks for a version of a row.
func ifMatch(version uint64) rafthost.Entry {
	c, e := put(5, 9, "k", "nine")
	c.IfMatch = []api.Version{{Table: 2, Index: version}}
	e.Data = wire.AppendCommand(nil, c)
	return e
}

// sampleChecker has recorded one table on three replicas: raft's own entry, the
// writes 2 and 3 of one row, and write 2 once more.
func sampleChecker() *checker {
	h := newChecker([]uint64{2})
	for replica := uint64(1); replica <= 3; replica++ {
		at := replicaOf{2, replica}
		_, two := put(2, 2, "k", "two")
		_, three := put(3, 3, "k", "three")
		again := two
		again.Index = 4
		h.recordApply(at, rafthost.Entry{Index: 1, Term: 1}, nil, 0)
		h.recordApply(at, two, &table.Answer{Version: 2}, 0)
		h.recordApply(at, three, &table.Answer{Version: 3}, 0)
		h.recordApply(at, again, &table.Answer{Version: 2}, 0)
	}
	h.recordLeader(termOf{2, 1}, 1)
	h.recordVote(termOf{2, 1}, 2, 1)
	h.recordSync(replicaOf{2, 1}, durable{1, 4, 4})
	two, _ := put(2, 2, "k", "two")
	h.recordAck(2, two, 0, 2)
	three, _ := put(3, 3, "k", "three")
	h.recordAck(2, three, 2, 3)
	return h
}

// This test violates each guarantee once, to show that its check can fail.
func TestCheckerDetectsEachViolation(t *testing.T) {
	at := replicaOf{2, 1}
	two, entry := put(2, 2, "k", "two")
	row := table.Row{Version: 3, Value: []byte("three")}
	rows := map[string]table.Row{"k": row}
	for _, c := range []struct {
		name string
		do   func(h *checker)
		want string // part of the expected finding; "": none
	}{
		{"as it should be", func(h *checker) {
			h.recordAck(2, two, 0, 2)
			h.recordRead(2, 3, []string{"k"}, rows)
			h.recordLeader(termOf{2, 1}, 1)
			h.checkRestart(at, durable{1, 4, 4})
			h.checkLog(at, []uint64{1, 1, 2})
			h.recordRefusal(2, [16]byte{9})
			h.checkRows(at, 4, rows)
			h.checkFinal(at, tableAt{applied: 4})
			h.checkFinal(replicaOf{2, 2}, tableAt{applied: 4})
		}, ""},
		{"two leaders", func(h *checker) { h.recordLeader(termOf{2, 1}, 3) }, "two leaders"},
		{"two votes", func(h *checker) { h.recordVote(termOf{2, 1}, 2, 3) }, "voted twice"},
		{"a vote of the leader", func(h *checker) { h.recordVote(termOf{2, 1}, 1, 3) }, "voted twice"},
		{"two entries of one index", func(h *checker) {
			entry.Term = 2
			h.recordApply(at, entry, &table.Answer{Version: 2}, 0)
		}, "not the one"},
		{"two times of one entry", func(h *checker) {
			_, e := put(2, 2, "k", "two")
			e.Elapsed = time.Millisecond
			h.recordApply(at, e, &table.Answer{Version: 2}, 0)
		}, "not the one"},
		{"an entry left out", func(h *checker) { h.recordApply(at, rafthost.Entry{Index: 6, Term: 1}, nil, 0) }, "nobody applied"},
		{"a write done twice", func(h *checker) {
			_, e := put(5, 2, "k", "two")
			h.recordApply(at, e, &table.Answer{Version: 5}, 0)
		}, "was done by entry 2"},
		{"another answer elsewhere", func(h *checker) {
			_, e := put(3, 3, "k", "three")
			h.recordApply(at, e, &table.Answer{Version: 4}, 0)
		}, "another answered"},
		{"a condition that does not hold", func(h *checker) {
			h.recordApply(at, ifMatch(2), &table.Answer{Version: 5}, 0)
		}, "do not hold: the row's version is 3"},
		{"a condition that holds", func(h *checker) {
			h.recordApply(at, ifMatch(3), &table.Answer{Code: api.CodePreconditionFailed, Version: 3}, 0)
		}, "conditions hold"},
		{"a failed condition with another version", func(h *checker) {
			h.recordApply(at, ifMatch(2), &table.Answer{Code: api.CodePreconditionFailed, Version: 2}, 0)
		}, "do not hold: the row's version is 3"},
		{"a failed condition that is told otherwise", func(h *checker) {
			h.recordApply(at, ifMatch(2), &table.Answer{Code: api.CodePreconditionFailed, Version: 3}, 0)
			h.recordFailedCondition(2, [16]byte{9}, 3)
			h.recordFailedCondition(2, [16]byte{2}, 3)
		}, "which entry 2 does not say"},
		{"forgotten early", func(h *checker) {
			_, e := put(5, 2, "k", "two")
			h.recordRequest(2, two, time.Second)
			h.recordApply(at, e, &table.Answer{Code: api.CodeBehind, Index: 5}, time.Second+table.GeneratedTTL)
		}, "is forgotten 30s after it began"},
		{"forgotten in time", func(h *checker) {
			_, e := put(5, 2, "k", "two")
			h.recordRequest(2, two, time.Second)
			h.recordApply(at, e, &table.Answer{Code: api.CodeBehind, Index: 5}, time.Second+table.GeneratedTTL+time.Millisecond)
		}, ""},
		{"a refused write that is done", func(h *checker) {
			_, e := put(5, 9, "k", "nine")
			h.recordRefusal(2, [16]byte{9})
			h.recordApply(at, e, &table.Answer{Version: 5}, 0)
		}, "became entry 5"},
		{"a done write that is refused", func(h *checker) { h.recordRefusal(2, [16]byte{2}) }, "is entry 2"},
		{"two answers", func(h *checker) { h.recordAck(2, two, 0, 4) }, "answered twice"},
		{"an answer to nothing", func(h *checker) {
			c, _ := put(5, 9, "k", "nine")
			h.recordAck(2, c, 0, 5)
		}, "does not hold it"},
		{"a write before one that was done", func(h *checker) { h.recordAck(2, two, 3, 2) }, "before it was sent"},
		{"an old read", func(h *checker) {
			h.recordRead(2, 3, []string{"k"}, map[string]table.Row{"k": {Version: 2, Value: []byte("two")}})
		}, "was there before"},
		{"a read of nothing", func(h *checker) { h.recordRead(2, 3, []string{"k"}, nil) }, "was there before"},
		{"a read of what nobody wrote", func(h *checker) {
			h.recordRead(2, 3, []string{"k"}, map[string]table.Row{"k": {Version: 3, Value: []byte("two")}})
		}, "not what that entry wrote"},
		{"a lost term", func(h *checker) { h.checkRestart(at, durable{0, 4, 4}) }, "came back"},
		{"a lost commit", func(h *checker) { h.checkRestart(at, durable{1, 3, 4}) }, "came back"},
		{"a lost row", func(h *checker) { h.checkRestart(at, durable{1, 4, 3}) }, "came back"},
		{"a stale tail", func(h *checker) { h.checkLog(at, []uint64{1, 2, 1}) }, "behind one of term"},
		{"a replica behind", func(h *checker) { h.checkFinal(at, tableAt{applied: 3}) }, "others applied entry 4"},
		{"another table", func(h *checker) {
			h.checkFinal(at, tableAt{applied: 4})
			h.checkFinal(replicaOf{2, 2}, tableAt{applied: 4, hash: [32]byte{1}})
		}, "different tables"},
		{"a row lost", func(h *checker) { h.checkRows(at, 4, nil) }, "the last write to it"},
		{"a row damaged", func(h *checker) {
			h.checkRows(at, 4, map[string]table.Row{"k": {Version: 3, Value: []byte("thr")}})
		}, "not what that entry wrote"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := sampleChecker()
			c.do(h)
			got := strings.Join(h.findings, "\n")
			if (c.want == "" && got != "") || !strings.Contains(got, c.want) {
				t.Errorf("found %q, want %q", got, c.want)
			}
		})
	}
}

// This test is TestCheckerDetectsEachViolation with two more entries. Entry 5 is a batch that writes two rows, one of
// them twice, and deletes one. Entry 6 writes one of them again.
func TestCheckerDetectsViolationsInBatches(t *testing.T) {
	at := replicaOf{2, 1}
	c := &wire.Command{Op: api.OpBatch, ID: api.RequestID{5}, Value: wire.AppendChanges(nil, []api.Change{
		{Key: "a", Value: []byte("one")}, {Key: "b", Value: []byte("five")}, {Key: "k", Delete: true}, {Key: "a", Value: []byte("five")},
	})}
	entry := rafthost.Entry{Index: 5, Term: 1, Data: wire.AppendCommand(nil, c)}
	five := table.Row{Version: 5, Value: []byte("five")}
	six := table.Row{Version: 6, Value: []byte("six")}
	all := []string{"a", "b", "k"}
	for _, test := range []struct {
		name string
		do   func(h *checker)
		want string
	}{
		{"as it should be", func(h *checker) {
			h.recordRead(2, 4, all, map[string]table.Row{"k": {Version: 3, Value: []byte("three")}})
			h.recordAck(2, c, 4, 5)
			h.recordRead(2, 5, all, map[string]table.Row{"a": five, "b": five})
			h.recordRead(2, 5, []string{"b"}, map[string]table.Row{"b": five})
			h.recordRead(2, 5, all, map[string]table.Row{"a": five, "b": six})
			h.checkRows(at, 4, map[string]table.Row{"k": {Version: 3, Value: []byte("three")}})
			h.checkRows(at, 5, map[string]table.Row{"a": five, "b": five})
			h.checkRows(at, 6, map[string]table.Row{"a": five, "b": six})
		}, ""},
		{"a part is read", func(h *checker) {
			h.recordRead(2, 4, all, map[string]table.Row{"a": five})
		}, "no one entry"},
		{"a deleted row is read", func(h *checker) {
			h.recordRead(2, 4, all, map[string]table.Row{"a": five, "b": five, "k": {Version: 3, Value: []byte("three")}})
		}, "no one entry"},
		{"a deleted row is read later", func(h *checker) {
			h.recordAck(2, c, 4, 5)
			h.recordRead(2, h.newest(2), []string{"k"}, map[string]table.Row{"k": {Version: 3, Value: []byte("three")}})
		}, "no one entry"},
		{"a read that another read is ahead of", func(h *checker) {
			h.recordRead(2, 4, []string{"b"}, map[string]table.Row{"b": six})
			h.recordRead(2, h.newest(2), all, map[string]table.Row{"a": five, "b": five})
		}, "no one entry"},
		{"a change that another one of the row is behind", func(h *checker) {
			h.recordRead(2, 4, []string{"a"}, map[string]table.Row{"a": {Version: 5, Value: []byte("one")}})
		}, "not what that entry wrote"},
		{"a part is on the disk", func(h *checker) { h.checkRows(at, 5, map[string]table.Row{"b": five}) }, `version 0 of row "a"`},
		{"a deleted row is on the disk", func(h *checker) {
			h.checkRows(at, 5, map[string]table.Row{"a": five, "b": five, "k": {Version: 3, Value: []byte("three")}})
		}, "the last write to it gave version 0"},
		{"it is on the disk too soon", func(h *checker) {
			h.checkRows(at, 4, map[string]table.Row{"a": five, "k": {Version: 3, Value: []byte("three")}})
		}, `version 5 of row "a"`},
		{"it is done again, and answered as before", func(h *checker) {
			again := entry
			again.Index = 7
			h.recordApply(at, again, &table.Answer{Version: 5}, 0)
			h.checkRows(at, 7, map[string]table.Row{"a": {Version: 7, Value: []byte("five")}, "b": {Version: 7, Value: []byte("five")}})
		}, "at version 7, which is not what that entry wrote"},
		{"it is refused", func(h *checker) { h.recordRefusal(2, c.ID) }, "refused as not done, and is entry 5"},
	} {
		t.Run(test.name, func(t *testing.T) {
			h := sampleChecker()
			h.recordApply(at, entry, &table.Answer{Version: 5}, 0)
			_, e := put(6, 6, "b", "six")
			h.recordApply(at, e, &table.Answer{Version: 6}, 0)
			test.do(h)
			got := strings.Join(h.findings, "\n")
			if (test.want == "" && got != "") || !strings.Contains(got, test.want) {
				t.Errorf("found %q, want %q", got, test.want)
			}
		})
	}
}

// This test is TestCheckerDetectsEachViolation for runs in which entries may be changes of the
// configuration, which no machine sees.
func TestCheckerAllowsConfigurationEntries(t *testing.T) {
	at, other := replicaOf{2, 1}, replicaOf{2, 2}
	for _, c := range []struct {
		name string
		do   func(h *checker)
		want string
	}{
		{"two changes", func(h *checker) {
			h.checkGap(at, 5, 7)
			h.checkGap(other, 5, 7)
			h.recordConf(at, 6, "x")
			h.recordConf(other, 6, "x")
		}, ""},
		{"changes applied in a former incarnation", func(h *checker) { h.checkGap(at, 7, 8) }, ""},
		{"a change at the end", func(h *checker) {
			h.checkFinal(at, tableAt{applied: 5})
		}, ""},
		{"a write left out", func(h *checker) { h.checkGap(at, 3, 4) }, "left out entry 3"},
		{"a write taken for a change", func(h *checker) {
			h.checkGap(at, 5, 6)
			_, e := put(5, 9, "k", "nine")
			h.recordApply(other, e, &table.Answer{Version: 5}, 0)
		}, "not the one"},
		{"an entry twice", func(h *checker) { h.checkGap(at, 5, 4) }, "comes next"},
		{"two configurations", func(h *checker) {
			h.recordConf(at, 4, "x")
			h.recordConf(other, 4, "y")
		}, "another had x"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := sampleChecker()
			h.reshapes = true
			c.do(h)
			got := strings.Join(h.findings, "\n")
			if (c.want == "" && got != "") || !strings.Contains(got, c.want) {
				t.Errorf("found %q, want %q", got, c.want)
			}
		})
	}
}

// This test crashes a disk in the middle of a write and before a sync.
func TestDiskCrashLosesOnlyUnsyncedData(t *testing.T) {
	for _, c := range []struct {
		name  string
		point crashPoint
		want  string
	}{
		{"in a write", crashPoint{bytes: 3}, "onetwo" + "thr"},
		{"at the first byte", crashPoint{bytes: 0}, "onetwo"},
		{"behind a write", crashPoint{bytes: 5}, "onetwo" + "three"},
		{"in a write, what is not synced is lost", crashPoint{bytes: 3, synced: true}, "one"},
		{"before a sync", crashPoint{atSync: true}, "onetwo" + "three" + "four"},
		{"before a sync, what is not synced is lost", crashPoint{atSync: true, synced: true}, "one"},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDisk(vfs.NewCrashableMem())
			f, err := d.Create("f", vfs.WriteCategoryUnspecified)
			check(t, err)
			dir, err := d.OpenDir("/")
			check(t, err)
			check(t, dir.Sync())
			write(t, f, "one")
			check(t, f.Sync())
			write(t, f, "two")
			d.arm(c.point)
			write(t, f, "three")
			write(t, f, "four")
			check(t, f.Sync())
			if got := read(t, d); got != "onetwothreefour" {
				t.Errorf("the disk that did not crash has %q", got)
			}
			image := d.image()
			if image == nil {
				t.Fatal("the disk did not crash")
			}
			if got := read(t, image); got != c.want {
				t.Errorf("the crash left %q, want %q", got, c.want)
			}
		})
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func write(t *testing.T, f vfs.File, s string) {
	t.Helper()
	_, err := f.Write([]byte(s))
	check(t, err)
}

func read(t *testing.T, fs vfs.FS) string {
	t.Helper()
	f, err := fs.Open("f")
	check(t, err)
	var b bytes.Buffer
	_, err = b.ReadFrom(f)
	check(t, err)
	check(t, f.Close())
	return b.String()
}
