package overview

import (
	"context"
	"maps"
	"math"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// activities are one node's shares of the activity of history tables: its own watches, and the rest of the tables that it
// owns. The revision of any other table is 0.
type activities map[api.TableID]api.TableActivity

func figuresOf(a *api.TableActivity) [7]*int64 {
	return [...]*int64{&a.Revision, &a.Compacted, &a.Watches, &a.WatchLag, &a.Leases, &a.Locks, &a.Waiters}
}

// appendActivities appends a section of a node's positions.
func appendActivities(b []byte, all activities) []byte {
	b = wire.AppendUvarint(b, uint64(len(all)))
	for _, id := range slices.Sorted(maps.Keys(all)) {
		a := all[id]
		b = wire.AppendBool(wire.AppendUvarint(b, uint64(id)), a.Closed)
		for _, n := range figuresOf(&a) {
			b = wire.AppendUvarint(b, uint64(*n))
		}
	}
	return b
}

// readActivities reads the section that appendActivities wrote.
func readActivities(b []byte) (all activities, rest []byte, _ error) {
	all = activities{}
	r := wire.NewReader(b)
	for range r.Count("history tables", 9) {
		id := api.TableID(r.Uvarint("table id"))
		a := api.TableActivity{Closed: r.Bool("closed")}
		for _, n := range figuresOf(&a) {
			*n = int64(min(r.Uvarint("figure of a history table"), math.MaxInt64))
		}
		all[id] = a
	}
	return all, r.Rest(), r.Err()
}

// addActivity fills in the figures of the table's owner, and the watches of all nodes.
func (x *tableRow) addActivity(nodes map[string]nodeReport) {
	own := nodes[x.index.name(x.owner)].activity[x.table.ID]
	if own.Revision == 0 {
		return
	}
	sum := own
	sum.Watches = 0
	x.activity = &sum
	for _, report := range nodes {
		a := report.activity[x.table.ID]
		sum.Watches = sum.Watches + a.Watches
		sum.WatchLag = max(sum.WatchLag, a.WatchLag)
	}
}

// activityColumn returns the reader of a column of a history table, which gives NaN for other tables. It returns nil
// for any other column.
func activityColumn(name string) func(*tableRow) float64 {
	var of func(*api.TableActivity) int64
	switch name {
	case "revision":
		of = func(a *api.TableActivity) int64 { return a.Revision }
	case "watches":
		of = func(a *api.TableActivity) int64 { return a.Watches }
	case "behind":
		of = func(a *api.TableActivity) int64 { return a.WatchLag }
	case "leases":
		of = func(a *api.TableActivity) int64 { return a.Leases }
	case "locks":
		of = func(a *api.TableActivity) int64 { return a.Locks }
	case "waiters":
		of = func(a *api.TableActivity) int64 { return a.Waiters }
	default:
		return nil
	}
	return func(x *tableRow) float64 {
		if x.activity == nil {
			return math.NaN()
		}
		return float64(of(x.activity))
	}
}

// LocalActivity returns this node's share of each history table: its own watches, and the other figures if it is the
// owner. It uses the sample of a recent Summary. The caller must not change the result.
func (ov *Overview) LocalActivity(ctx context.Context) map[api.TableID]api.TableActivity {
	return ov.recentSample(ctx).nodes[ov.o.Node].activity
}
