package cluster_test

import (
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// routed returns where a node sends a table's requests.
func (b *harness) routed(at, table string) string {
	r, _ := b.at(at).cluster.Peers.Find(table)
	return r.Owner
}

// TestSilentOwnerIsReplaced: a node that misses three heartbeats loses its tables and the metadata's
// leadership. Calls to it are cancelled.
func TestSilentOwnerIsReplaced(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		gone := b.metaLeader()
		other := b.others(gone)[0]
		b.isolate(gone)
		took := b.within(time.Second, "another meta leader", func() bool {
			s := b.at(other).cluster.Status()
			return s.MetaLeader != gone && s.MetaLeader != ""
		})
		for _, name := range []string{"t0", "t1", "t2"} {
			took += b.within(time.Second, "another owner of "+name, func() bool { o := b.routed(other, name); return o != gone && o != "" })
		}
		if took > 800*time.Millisecond { // usually 300 ms, twice that after a split vote
			t.Errorf("it took %v", took)
		}
		began := time.Now()
		_, err := b.at(other).cluster.Peers.Ask(b.Context(), gone, wire.MethodStatus, nil)
		if api.CodeOf(err) != api.CodeOwnerUnreachable || time.Since(began) > 0 {
			t.Errorf("a call to a dead node: %v after %v", err, time.Since(began))
		}
	})
}

func (b *harness) others(than string) (out []string) {
	for _, id := range b.ids {
		if id != than {
			out = append(out, id)
		}
	}
	return out
}
