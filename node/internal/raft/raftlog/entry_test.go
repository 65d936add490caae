package raftlog_test

import (
	"bytes"
	"errors"
	"math"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/raft/raftlog"
)

// This test mixes entries of both formats in one log.
func TestSideloadedAndInlineEntriesMixInOneLog(t *testing.T) {
	d := newDisk(t, 0)
	var want []*pb.Entry
	for i, size := range []int{1 << 20, 1 << 20, 10, 1 << 20} {
		want = append(want, &pb.Entry{
			Type: pb.EntryNormal.Enum(), Index: new(uint64(i + 1)), Term: new(uint64(300 + i)), Data: bytes.Repeat([]byte{byte(i)}, size),
		})
		d.append(want[i])
		d.check(d.db.Upgrade(2))
	}
	d.reopen(0)
	got, err := d.log.Entries(1, 5, math.MaxUint64)
	d.check(err)
	for i, e := range want {
		if term, _ := d.log.Term(e.GetIndex()); term != e.GetTerm() || !proto.Equal(got[i], e) {
			t.Errorf("entry %d differs; its term is %d", i+1, term)
		}
	}
	if d.log.Size()>>20 != 3 {
		t.Errorf("the log has %d bytes, want 3 MiB", d.log.Size())
	}
	d.check(errors.Join(d.db.Close(), d.fs.Remove("db/000002.entry")))
	d.openDB()
	if _, err := raftlog.Open(d.db, group, d.cache); !errors.Is(err, store.ErrDamaged) {
		t.Errorf("without an entry's file: %v", err)
	}
}
