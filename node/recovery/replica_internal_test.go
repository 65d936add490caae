//go:build unix

package recovery

import (
	"maps"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/raftlog"
)

// replicaWith returns a replica whose log has commands of a term, none of them committed.
func replicaWith(t *testing.T, term uint64, commands ...wire.Command) *replica {
	t.Helper()
	var entries []*pb.Entry
	for i, c := range commands {
		stamp := []byte{1, 0} // version, elapsed time
		entries = append(entries, &pb.Entry{Index: new(uint64(i + 1)), Term: &term, Data: wire.AppendCommand(stamp, &c)})
	}
	return replicaOf(t, entries)
}

// replicaOf returns a replica whose log has the entries, none of them committed.
func replicaOf(t *testing.T, entries []*pb.Entry) *replica {
	t.Helper()
	const group = 2
	db := memoryDB(t)
	b := db.NewBatch()
	noError(t, raftlog.Create(b, group, 1, []uint64{1}), b.Commit(true))
	log, err := raftlog.Open(db, group, raftlog.NewCache(0))
	noError(t, err)
	b = db.NewBatch()
	noError(t, log.Append(b, entries), b.Commit(true))
	r, err := openReplica(db, group)
	noError(t, err)
	return r
}

func TestUnappliedEntriesAreRecovered(t *testing.T) {
	retried := wire.Command{Op: api.OpPut, ID: api.RequestID{1}, Key: "a", Value: []byte("first")}
	r := replicaWith(t, 1,
		retried,
		wire.Command{Op: api.OpPut, Key: "a", Value: []byte("second"), IfExists: true},
		retried,
		wire.Command{Op: api.OpPut, Key: "a", Value: []byte("refused"), IfAbsent: true},
		wire.Command{Op: api.OpBatch, Value: wire.AppendChanges(nil, []api.Change{{Key: "b", Value: []byte("batch")}, {Key: "c"}, {Key: "d"}, {Key: "d", Delete: true}})},
		wire.Command{Op: api.OpDelete, Key: "c"},
	)
	got := map[string]string{}
	for row, err := range r.rows {
		if err != nil {
			t.Fatal(err)
		}
		got[row.Key] = string(row.Value)
	}
	if want := map[string]string{"a": "second", "b": "batch"}; !maps.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestNewestCopyRanksFirst(t *testing.T) {
	put := wire.Command{Op: api.OpPut, Key: "k"}
	quarantined := replicaWith(t, 3, put)
	quarantined.quarantined = true
	ascending := []*replica{replicaWith(t, 0), quarantined, replicaWith(t, 1, put), replicaWith(t, 1, put, put), replicaWith(t, 2, put)}
	for i, a := range ascending {
		for j, b := range ascending {
			if a.betterThan(b) != (i > j) {
				t.Errorf("copy %d is better than copy %d: %t", i, j, a.betterThan(b))
			}
		}
	}
}
