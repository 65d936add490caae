package compare

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

func TestCheckIsRepeatedWhenAReplicaMissesTheMark(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var marks atomic.Uint64
		var delayed atomic.Bool
		call := func(ctx context.Context, node string, _ wire.Method, payload []byte) ([]byte, error) {
			c, err := wire.DecodeDigestCall(payload)
			if c.Kind == wire.DigestMark {
				return wire.AppendDigest(nil, wire.Digest{Index: marks.Add(1)}), err
			}
			if node == "b" && !delayed.Swap(true) {
				<-time.After(2 * markAfter)
			}
			before := marks.Load()
			for marks.Load() == before && ctx.Err() == nil {
				<-time.After(50 * time.Millisecond)
			}
			return wire.AppendDigest(nil, wire.Digest{Index: before + 1}), ctx.Err()
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		ck := New(Options{Node: "entry", Call: call, Owner: func(string) string { return "a" }})
		check, _, err := ck.checkTable(ctx, &wire.Table{ID: 2, Replicas: []wire.Replica{{Node: "a"}, {Node: "b"}}}, false)
		if err != nil || check.Count(api.ReplicaSame) != 2 {
			t.Errorf("%+v, %v", check, err)
		}
	})
}

func TestCheckEndsSoonIfItsMarkDoesNotCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		call := func(ctx context.Context, _ string, _ wire.Method, _ []byte) ([]byte, error) {
			<-ctx.Done()
			return nil, context.Cause(ctx)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		begun, ck := time.Now(), New(Options{Node: "entry", Call: call, Owner: func(string) string { return "a" }})
		check, _, err := ck.checkTable(ctx, &wire.Table{ID: 2, Replicas: []wire.Replica{{Node: "a"}}}, false)
		if took := time.Since(begun); err != nil || check.Count(api.ReplicaUnchecked) != 1 || took > 2*api.Patience {
			t.Fatalf("after %v: %+v, %v", took, check, err)
		}
		if why := check.Replicas[0].Why; !strings.HasPrefix(why, "the table's owner did not start the check: ") {
			t.Errorf("the replica is blamed: %s", why)
		}
	})
}
