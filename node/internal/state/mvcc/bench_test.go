package mvcc_test

import (
	"fmt"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
)

const benchRows = 20_000

// BenchmarkUpdate applies conditional puts, as Kubernetes sends them, in batches of 16.
func BenchmarkUpdate(b *testing.B) {
	for _, size := range []int{128, 3000} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			x := newTable(b)
			x.fill(benchRows, size, 0)
			commands := make([]wire.Command, 4096)
			for i := range commands {
				key := keyOf(i * 7919 % benchRows)
				commands[i] = txnIf([]history.Compare{{Span: history.Key(key), Field: history.FieldModified, Relation: history.Greater}}, put(key, size, 0))
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := 0; i < b.N; i += 16 {
				x.apply(commands[i%len(commands):][:16]...)
			}
		})
	}
}

// BenchmarkLargestDelete measures the longest time for which one entry holds the raft loop.
func BenchmarkLargestDelete(b *testing.B) {
	for name, c := range map[string]wire.Command{"range": txn(remove(history.Span{From: "k"})), "lease": lease(api.OpRevoke, 7, 0)} {
		b.Run(name, func(b *testing.B) {
			for range b.N {
				b.StopTimer()
				x := newTable(b)
				x.fill(history.MaxRows, 100, 7)
				b.StartTimer()
				x.must(c)
			}
		})
	}
}

func BenchmarkBulkDelete(b *testing.B) {
	c := txn(remove(history.Span{From: "k"}))
	c.WideDelete = true
	for range b.N {
		b.StopTimer()
		x := newTable(b)
		x.fill(history.MaxDeleted, 100, 0)
		b.StartTimer()
		x.must(c)
	}
}

// BenchmarkPage reads a page of 500 rows and counts the rest, in a table whose rows were all replaced once.
func BenchmarkPage(b *testing.B) {
	x := newTable(b)
	x.fill(benchRows, 3000, 0)
	for i := range benchRows {
		x.apply(txn(put(keyOf(i), 3000, 0)))
	}
	for name, revision := range map[string]int64{"current": 0, "recent": x.w.State().Revision - 10, "old": 10} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				_, err := x.query(history.Range{Span: history.Span{From: "k"}, Limit: 500, Revision: revision})
				x.check(err)
			}
		})
	}
}
