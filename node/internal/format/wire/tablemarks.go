package wire

import (
	"math"

	"tidal/node/api"
)

// marksVersion is the version of the record of a table with TableMarks.
const marksVersion = 4

// restoreVersion is the version of the record of a table with a restore mark.
const restoreVersion = 5

// MaxRestoreID is the length of the longest id in a restore mark, in bytes.
const MaxRestoreID = 256

// maxZonesBytes allows for names of 63 bytes, and their commas.
const maxZonesBytes = api.MaxZones * 64

// RevisionStep is the number of revisions that the metadata reserves for a table at a time.
const RevisionStep = 1_000_000_000

// Unreported is the reservation of a table from before Level4, until its owner makes one. A restore of release 0.3.0
// gets that far only with data that is 19 years old.
const Unreported = 1_000_000_000_000_000

// TableMarks are the fields of a table that need Level4.
type TableMarks struct {
	Start    int64 // no revision of an earlier table of its name is above it, and its history begins there
	Reserved int64 // the last reservation, or 0
	ReadOnly bool
	Limits   api.TableLimits
	Zones    api.Zones
	Restore  api.RestoreMark // needs Level5
}

// Ceiling returns a revision that no table of this name has passed. Its owner reserves more long before it gets there.
func (t *Table) Ceiling() int64 {
	if !t.History.On {
		return max(t.Start, t.Reserved)
	}
	return max(t.Start+RevisionStep, t.Reserved)
}

func appendMarks(dst []byte, t *Table) []byte {
	dst = appendOptionalHistory(dst, t.History)
	dst = AppendBool(AppendUvarint(AppendUvarint(dst, uint64(t.Start)), uint64(t.Reserved)), t.ReadOnly)
	return appendZones(appendLimits(dst, t.Limits), t.Zones)
}

func readMarks(r *Reader, t *Table) {
	t.History = readOptionalHistory(r)
	t.TableMarks = TableMarks{Start: r.revision("start"), Reserved: r.revision("reserved revision"), ReadOnly: r.Bool("read-only")}
	t.Limits = readLimits(r)
	t.Zones = readZones(r)
}

func appendOptionalHistory(dst []byte, h History) []byte {
	dst = AppendBool(dst, h.On)
	if h.On {
		dst = appendHistory(dst, h)
	}
	return dst
}

func readOptionalHistory(r *Reader) History {
	if r.Bool("history") {
		return readHistory(r)
	}
	return History{}
}

func appendRestoreMark(dst []byte, mark api.RestoreMark) []byte {
	dst = AppendString(dst, mark.ID)
	dst = AppendBool(dst, mark.Closed)
	return AppendUvarint(dst, mark.Index)
}

func readRestoreMark(r *Reader) api.RestoreMark {
	return api.RestoreMark{
		ID:     r.String("restore id", MaxRestoreID),
		Closed: r.Bool("closed"),
		Index:  r.Uvarint("restored index"),
	}
}

func appendZones(dst []byte, zones api.Zones) []byte { return AppendString(dst, string(zones)) }

func readZones(r *Reader) api.Zones { return api.Zones(r.String("zones", maxZonesBytes)) }

// revision reads a revision, low enough to add steps to it.
func (r *Reader) revision(field string) int64 { return int64(min(r.Uvarint(field), math.MaxInt64/4*3)) }

func appendReached(dst []byte, all []api.Reached) []byte {
	dst = AppendUvarint(dst, uint64(len(all)))
	for _, x := range all {
		dst = AppendUvarint(AppendString(dst, x.Table), uint64(x.Revision))
	}
	return dst
}

func readReached(r *Reader) (all []api.Reached) {
	for range r.Count("names", 2) {
		all = append(all, api.Reached{Table: r.String("name", api.MaxTable), Revision: r.revision("revision")})
	}
	return all
}
