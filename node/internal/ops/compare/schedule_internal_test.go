package compare

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/sleep"
)

// Each owned table is due once an hour at its own offset, unless it had no
// writes since its last match.
func TestComparisonsAreSpreadOverTheHour(t *testing.T) {
	c := comparisons{every: time.Hour, tables: map[api.TableID]comparison{}}
	owned := map[api.TableID]uint64{}
	for id := api.TableID(2); id < 1002; id++ {
		owned[id] = 7
	}
	start := time.Unix(0, 0)
	limit, times := 0, map[api.TableID]int{}
	for now := start; now.Before(start.Add(3 * time.Hour)); now = now.Add(time.Minute) {
		due := c.due(owned, false, now)
		limit = max(limit, len(due))
		for _, id := range due {
			times[id]++
			if id != 500 { // which is always written to
				c.done(id, 7, now)
			} else {
				c.done(id, 6, now)
			}
		}
	}
	if len(times) != 1000 || times[2] != 1 || times[500] < 2 || times[500] > 4 {
		t.Errorf("in three hours %d tables were due, an idle one %d times, a busy one %d times", len(times), times[2], times[500])
	}
	if limit > 100 {
		t.Errorf("%d of 1000 were due at once", limit)
	}
	delete(owned, 2)
	c.due(owned, false, start)
	owned[2], owned[3] = 7, 8
	due := c.due(owned, false, start.Add(6*time.Hour))
	if !slices.Contains(due, 3) || slices.Contains(due, 4) || slices.Contains(due, 2) {
		t.Errorf("after another entry %v are due", due)
	}
	if !slices.Contains(c.due(owned, false, start.Add(8*time.Hour)), 2) {
		t.Error("a table that was owned again is never due")
	}
}

// oneTable is metadata with table 2 on nodes a and b.
type oneTable struct{ Metadata }

func (oneTable) View() *meta.View {
	return &meta.View{Tables: []*wire.Table{{ID: 2, Name: "large", Replicas: []wire.Replica{{Node: "a"}, {Node: "b"}}}}}
}

// ownedTable is a node that owns table 2.
type ownedTable struct{ Replicas }

func (ownedTable) All() []owner.Local {
	local := owner.Local{ID: 2, Applied: 9}
	local.State.Owns = true
	return []owner.Local{local}
}

// tablesOf is metadata with those tables.
type tablesOf struct {
	Metadata

	tables []*wire.Table
}

func (m tablesOf) View() *meta.View { return &meta.View{Tables: m.tables} }

func TestComparisonWaitsAnHourWhileAnotherTableMoves(t *testing.T) {
	for _, moving := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			tables := []*wire.Table{
				{ID: 2, Replicas: []wire.Replica{{Node: "a", Voter: true}}},
				{ID: 3, Replicas: []wire.Replica{{Node: "b", Voter: !moving}}},
			}
			ctx, compared := context.WithTimeout(t.Context(), 24*time.Hour)
			defer compared()
			call := func(context.Context, string, wire.Method, []byte) ([]byte, error) {
				compared()
				return wire.AppendDigest(nil, wire.Digest{Index: 7}), nil
			}
			ck := New(Options{
				Metadata: tablesOf{tables: tables}, Replicas: ownedTable{}, Call: call,
				Owner: func(string) string { return "a" }, Log: slog.New(slog.DiscardHandler),
			})
			began := time.Now()
			if err := ck.Run(ctx); err != nil {
				t.Fatal(err)
			}
			firstHourEnd := comparePoll + time.Hour
			if waited := time.Since(began); (waited > firstHourEnd) != moving || waited > firstHourEnd+time.Hour {
				t.Errorf("moving %t: the first comparison began after %v", moving, waited)
			}
		})
	}
}

func TestLargeTableIsComparedOrLogsAWarning(t *testing.T) {
	for gib, fits := range map[int64]bool{56: true, 57: false} {
		synctest.Test(t, func(t *testing.T) {
			call := func(ctx context.Context, _ string, _ wire.Method, payload []byte) ([]byte, error) {
				if c, _ := wire.DecodeDigestCall(payload); c.Kind == wire.DigestAsk {
					sleep.For(ctx, time.Duration(gib<<30/owner.IdleRate)*time.Second)
				}
				return wire.AppendDigest(nil, wire.Digest{Index: 7}), ctx.Err()
			}
			var log strings.Builder
			ck := New(Options{Metadata: oneTable{}, Call: call, Owner: func(string) string { return "a" }, Log: slog.New(slog.NewTextHandler(&log, nil))})
			mark := ck.compareTable(t.Context(), 2)
			if (mark == 7) != fits || strings.Contains(log.String(), "timed out") == fits {
				t.Errorf("%d GiB: matched at %d, and logged %q", gib, mark, log.String())
			}
		})
	}
}
