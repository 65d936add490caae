package cluster_test

import (
	"testing"
	"time"

	"tidal/node/api"
)

// A node with stale metadata never reports a table as missing, during or
// after a partition.
func TestStaleMetadataNeverReportsTableMissing(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		away := b.others(b.metaLeader())[0]
		other := b.at(b.metaLeader())
		b.isolate(away)
		b.within(20*time.Second, "its lease is over", func() bool { return !other.holds(away) })
		_, _, err := other.admin.CreateTable(b.Context(), "t", api.TableSettings{})
		b.check(err)
		_, err = b.at(away).cluster.Metadata.TableID(b.Context(), "t")
		if api.CodeOf(err) != api.CodeNotReady {
			t.Errorf("while it is cut off: %v", err)
		}
		b.block(nil)
		if _, known := b.at(away).cluster.Peers.Find("t"); known {
			b.Fatal("it has heard of the table: the test proves nothing")
		}
		_, err = b.at(away).cluster.Metadata.TableID(b.Context(), "t")
		b.check(err)
		if _, known := b.at(away).cluster.Peers.Find("t"); !known {
			t.Error("it cannot route to it")
		}
		if _, err = b.at(away).cluster.Metadata.TableID(b.Context(), "none"); api.CodeOf(err) != api.CodeTableNotFound {
			t.Errorf("of no table: %v", err)
		}
	})
}
