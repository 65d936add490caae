package overview

import (
	"context"
	"maps"
	"math"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// usages are the measurements of one node's replicas.
type usages map[api.TableID]*api.TableUsage

// Flags of an encoded usage.
const (
	usagePartial = 1 << iota
	usageHasReads
)

// appendUsages appends a section of a node's positions.
func appendUsages(b []byte, all usages) []byte {
	b = wire.AppendUvarint(b, uint64(len(all)))
	last := api.TableID(0)
	for _, id := range slices.Sorted(maps.Keys(all)) {
		u := all[id]
		var flags, milliReads uint64
		if u.Partial {
			flags |= usagePartial
		}
		if u.Reads != nil {
			flags = flags | usageHasReads
			milliReads = uint64(*u.Reads * 1000)
		}
		for _, n := range []uint64{uint64(id - last), flags, u.Rows, u.Bytes, milliReads} {
			b = wire.AppendUvarint(b, n)
		}
		last = id
	}
	return b
}

// readUsages reads the section that appendUsages wrote.
func readUsages(b []byte) (all usages, rest []byte, _ error) {
	all = usages{}
	r := wire.NewReader(b)
	last := api.TableID(0)
	for range r.Count("measured tables", 5) {
		last += api.TableID(r.Uvarint("table id"))
		flags := r.Uvarint("flags")
		u := &api.TableUsage{Rows: r.Uvarint("rows"), Bytes: r.Uvarint("bytes"), Partial: flags&usagePartial != 0}
		if milliReads := r.Uvarint("reads"); flags&usageHasReads != 0 {
			u.Reads = new(float64(milliReads) / 1000)
		}
		all[last] = u
	}
	if err := r.Err(); err != nil {
		return nil, nil, err
	}
	return all, r.Rest(), nil
}

// appendDiskSizes appends a section of a node's positions.
func appendDiskSizes(b []byte, all usages) []byte {
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(id api.TableID) bool { return all[id].DiskBytes == nil })
	b = wire.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = wire.AppendUvarint(wire.AppendUvarint(b, uint64(id)), *all[id].DiskBytes)
	}
	return b
}

// readDiskSizes adds the section that appendDiskSizes wrote to the usages.
func readDiskSizes(b []byte, all usages) (rest []byte, _ error) {
	r := wire.NewReader(b)
	for range r.Count("sizes on disk", 2) {
		u := all[api.TableID(r.Uvarint("table id"))]
		bytes := r.Uvarint("bytes on disk")
		if u != nil {
			u.DiskBytes = &bytes
		}
	}
	return r.Rest(), r.Err()
}

// appendUsedSizes appends a section of a node's positions, about its tables with a size limit.
func appendUsedSizes(b []byte, all usages) []byte {
	ids := slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(id api.TableID) bool { return all[id].Used == nil })
	b = wire.AppendUvarint(b, uint64(len(ids)))
	for _, id := range ids {
		b = wire.AppendUvarint(wire.AppendUvarint(b, uint64(id)), *all[id].Used)
		b = wire.AppendBool(b, all[id].Full)
	}
	return b
}

// readUsedSizes adds the section that appendUsedSizes wrote to the usages.
func readUsedSizes(b []byte, all usages) (rest []byte, _ error) {
	r := wire.NewReader(b)
	for range r.Count("limited tables", 3) {
		u := all[api.TableID(r.Uvarint("table id"))]
		bytes := r.Uvarint("used bytes")
		full := r.Bool("full")
		if u != nil {
			u.Used = &bytes
			u.Full = full
		}
	}
	return r.Rest(), r.Err()
}

// addFull adds a table to the window's full ones, if it is at its size limit.
func addFull(w *api.Window, x *tableRow) {
	if x.counted == nil || !x.counted.Full {
		return
	}
	w.Full++
	if len(w.FullTables) < api.NamedTables {
		w.FullTables = append(w.FullTables, x.table.Name)
	}
}

// Used returns the bytes that a table's owner has counted against its size limit, or 0, and whether the table is full.
func (ov *Overview) Used(ctx context.Context, id api.TableID) (bytes uint64, full bool) {
	for _, report := range ov.recentSample(ctx).nodes {
		if u := report.usage[id]; u != nil && u.Used != nil {
			return *u.Used, u.Full
		}
	}
	return 0, false
}

// FullestTable returns the highest share of its size limit that a table owned here uses. It is 1 or more if one is full.
func (ov *Overview) FullestTable(ctx context.Context) (share float64) {
	v := ov.o.Metadata.View()
	for id, u := range ov.recentSample(ctx).nodes[ov.o.Node].usage {
		t, exists := v.Table(id)
		if !exists || u.Used == nil || v.LimitsOf(t).Size == 0 {
			continue
		}
		share = max(share, float64(*u.Used)/float64(v.LimitsOf(t).Size))
		if u.Full {
			share = max(share, 1)
		}
	}
	return share
}

// addUsage fills in the size of the table as its owner counted it, and the reads of all replicas.
func (x *tableRow) addUsage(nodes map[string]nodeReport) {
	x.rows = math.NaN()
	x.size = math.NaN()
	x.reads = math.NaN()
	own := nodes[x.index.name(x.owner)].usage[x.table.ID]
	if own == nil {
		return
	}
	x.counted = own
	x.rows = float64(own.Rows)
	x.size = float64(own.Bytes)
	if own.DiskBytes != nil {
		x.size = float64(*own.DiskBytes)
	}
	if own.Reads == nil {
		return
	}
	x.reads = 0
	for _, r := range x.table.Replicas {
		if u := nodes[r.Node].usage[x.table.ID]; u != nil && u.Reads != nil {
			x.reads += *u.Reads
		}
	}
}

// usage returns the table's usage, or nil if it is not known.
func (x *tableRow) usage() *api.TableUsage {
	if x.counted == nil {
		return nil
	}
	u := *x.counted
	u.Reads = optionalFloat(x.reads)
	return &u
}
