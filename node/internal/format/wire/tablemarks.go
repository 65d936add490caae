package wire

import (
	"fmt"
	"math"
	"time"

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

// appendLimit appends a limit, which may be api.NoLimit.
func appendLimit(dst []byte, limit int) []byte { return AppendUvarint(dst, uint64(limit-api.NoLimit)) }

func (r *Reader) tableLimit(most uint64) int {
	return int(min(r.Uvarint("limit"), most+1)) + api.NoLimit
}

func appendLimits(dst []byte, l api.TableLimits) []byte {
	for _, limit := range []int{l.TxnOps, l.RequestBytes, l.Size, l.Writes, l.Reads, l.Keep} {
		dst = appendLimit(dst, limit)
	}
	return dst
}

func readLimits(r *Reader) api.TableLimits {
	return api.TableLimits{
		TxnOps: r.tableLimit(api.MaxTxnOps), RequestBytes: r.tableLimit(api.MaxRequestBytes),
		Size: r.tableLimit(api.MaxSizeLimit), Writes: r.tableLimit(api.MaxRateLimit), Reads: r.tableLimit(api.MaxRateLimit),
		Keep: r.tableLimit(api.MaxKeep),
	}
}

func appendLimitsChange(dst []byte, c api.LimitsChange) []byte {
	for _, limit := range []*int{c.TxnOps, c.RequestBytes, c.Size, c.Writes, c.Reads, c.Keep} {
		dst = AppendBool(dst, limit != nil)
		if limit != nil {
			dst = appendLimit(dst, *limit)
		}
	}
	return dst
}

func readLimitsChange(r *Reader) api.LimitsChange {
	limit := func(most uint64) *int {
		if !r.Bool("limit") {
			return nil
		}
		return new(r.tableLimit(most))
	}
	return api.LimitsChange{
		TxnOps: limit(api.MaxTxnOps), RequestBytes: limit(api.MaxRequestBytes),
		Size: limit(api.MaxSizeLimit), Writes: limit(api.MaxRateLimit), Reads: limit(api.MaxRateLimit),
		Keep: limit(api.MaxKeep),
	}
}

// AppendDefaults appends the stored form of a cluster's defaults. It needs Level4.
func AppendDefaults(dst []byte, d *api.Defaults) []byte {
	dst = appendLimits(append(dst, recordVersion), d.Limits)
	return appendZones(AppendBool(dst, d.NoAccess), d.PreferredZones)
}

// DecodeDefaults is the inverse of AppendDefaults.
func DecodeDefaults(b []byte) (api.Defaults, error) {
	r := NewReader(b)
	if err := checkVersion(r); err != nil {
		return api.Defaults{}, fmt.Errorf("defaults: %w", err)
	}
	d := api.Defaults{Limits: readLimits(r), NoAccess: r.Bool("no access"), PreferredZones: readZones(r)}
	if err := r.Done(); err != nil {
		return api.Defaults{}, fmt.Errorf("defaults: %w", err)
	}
	return d, nil
}

func appendDefaultsChange(dst []byte, c *api.DefaultsChange) []byte {
	dst = AppendBool(appendLimitsChange(dst, c.Limits), c.NoAccess != nil)
	if c.NoAccess != nil {
		dst = AppendBool(dst, *c.NoAccess)
	}
	dst = AppendBool(dst, c.PreferredZones != nil)
	if c.PreferredZones != nil {
		dst = appendZones(dst, *c.PreferredZones)
	}
	return dst
}

func readDefaultsChange(r *Reader) api.DefaultsChange {
	c := api.DefaultsChange{Limits: readLimitsChange(r)}
	if r.Bool("access") {
		c.NoAccess = new(r.Bool("no access"))
	}
	if r.Bool("zones") {
		c.PreferredZones = new(readZones(r))
	}
	return c
}

// historyVersion is the version of the record of a history table. Other tables keep the versions that
// earlier releases read.
const historyVersion = 3

// History is a table's history setting. It is never turned off.
type History struct {
	On        bool
	Retention time.Duration // 0: only clients compact
}

// ParseHistory returns the setting that turns history on, or a bad-request error.
func ParseHistory(h api.History) (History, error) {
	retention, err := h.Retention()
	return History{On: err == nil, Retention: retention}, err
}

// Public returns the setting as the API names it.
func (h History) Public() api.History {
	if !h.On {
		return ""
	}
	return api.HistoryOf(h.Retention)
}

// appendHistory appends a setting that is on.
func appendHistory(dst []byte, h History) []byte { return AppendUvarint(dst, millis(h.Retention)) }

func readHistory(r *Reader) History { return History{On: true, Retention: r.millis("retention")} }
