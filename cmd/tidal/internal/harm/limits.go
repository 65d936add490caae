package harm

import (
	"cmp"
	"context"

	"tidal/cmd/tidal/internal/shell"
	"tidal/cmd/tidal/internal/view"
	"tidal/node/api"
	"tidal/node/client"
)

// The weights in a table's limits, as api.TableLimits and api.TableUsage describe them.
const (
	unitBytes = 4 << 10
	rowBytes  = 64
)

func changed(l api.TableLimits, c api.LimitsChange) api.TableLimits {
	return api.TableLimits{
		Size: *cmp.Or(c.Size, &l.Size), Writes: *cmp.Or(c.Writes, &l.Writes), Reads: *cmp.Or(c.Reads, &l.Reads),
		TxnOps: *cmp.Or(c.TxnOps, &l.TxnOps), RequestBytes: *cmp.Or(c.RequestBytes, &l.RequestBytes), Keep: *cmp.Or(c.Keep, &l.Keep),
	}
}

// WarnOfLimits names the limits that a change sets below a table's usage. The name "" stands for the cluster's default.
func WarnOfLimits(ctx context.Context, notes shell.Notes, cl *client.Client, name string, change api.LimitsChange) {
	s, err := cl.BestStatus(ctx, view.AllTables())
	if err != nil {
		notes.Notef("warning: the usage of the tables is unknown: %v", err)
		return
	}
	defaults, _ := cl.Defaults(ctx) // an older release has none
	writes, reads := map[string]float64{}, map[string]float64{}
	for _, c := range Traffic(ctx, notes, cl) {
		writes[c.Table] += max(c.Writes, c.Received/unitBytes)
		reads[c.Table] += max(c.Requests-c.Writes, c.Sent/unitBytes)
	}
	for _, t := range s.Tables {
		if name != "" && name != t.Name {
			continue
		}
		next := changed(t.Limits, change).Under(defaults.Limits)
		if name == "" {
			next = t.Limits.Under(changed(defaults.Limits, change))
		}
		warn := func(unit string, used, was, limit int) {
			if limit != was && limit > 0 && used > limit {
				notes.Notef("warning: table %s has %d %s, and its limit of %d will refuse requests", t.Name, used, unit, limit)
			}
		}
		if u := t.Usage; u != nil {
			used := cmp.Or(u.Used, new(u.Bytes+u.Rows*rowBytes))
			warn("bytes", int(*used), t.InForce.Size, next.Size)
		}
		warn("writes a second", int(writes[t.Name]), t.InForce.Writes, next.Writes)
		warn("reads a second", int(reads[t.Name]), t.InForce.Reads, next.Reads)
		if next.TxnOps < t.InForce.TxnOps || next.RequestBytes < t.InForce.RequestBytes {
			notes.Notef("warning: table %s will refuse large transactions that it takes today", t.Name)
		}
		if t.History != "" && next.Keep < t.InForce.Keep {
			notes.Notef("warning: table %s will discard compacted revisions that it keeps today", t.Name)
		}
	}
}

// WarnOfRetention warns if a table's next retention is shorter than its present retention.
func WarnOfRetention(notes shell.Notes, table string, present, next api.History) {
	from, _ := present.Retention() // 0 without history
	to, _ := next.Retention()
	if to > 0 && (to < from || present == api.HistoryManual) {
		notes.Notef("warning: this shortens the history of table %s from %s to %s: watches and reads of older revisions will fail", table, present, next)
	}
}
