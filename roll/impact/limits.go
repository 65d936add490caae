package impact

import (
	"cmp"
	"context"
	"fmt"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/inquiry"
	"tidal/node/kit/phrase"
)

// The weights in a table's limits, as api.TableLimits and api.TableUsage describe them.
const (
	unitBytes = 4 << 10
	rowBytes  = 64
)

// WarnOfLimits names the limits that a change sets below a table's usage. The name "" stands for the cluster's default.
func WarnOfLimits(ctx context.Context, notes phrase.Notes, cl *client.Client, name string, change api.LimitsChange) {
	s, err := cl.BestStatus(ctx, inquiry.AllTables())
	if err != nil {
		notes.Notef("warning: the usage of the tables is unknown: %v", err)
		return
	}
	defaults, _ := cl.Defaults(ctx) // the change reports a failure
	warn(notes, limitWarnings(s.Tables, Traffic(ctx, notes, cl), defaults.Limits, name, change))
}

func limitWarnings(tables []api.Table, traffic []api.ClientTraffic, defaults api.TableLimits, name string, change api.LimitsChange) []string {
	writes := map[string]float64{}
	reads := map[string]float64{}
	for _, c := range traffic {
		writes[c.Table] += max(c.Writes, c.Received/unitBytes)
		reads[c.Table] += max(c.Requests-c.Writes, c.Sent/unitBytes)
	}
	var warnings []string
	for _, t := range tables {
		if name != "" && name != t.Name {
			continue
		}
		next := t.Limits.Apply(change).Under(defaults)
		if name == "" {
			next = t.Limits.Under(defaults.Apply(change))
		}
		warnings = append(warnings, tableLimitWarnings(&t, next, int(writes[t.Name]), int(reads[t.Name]))...)
	}
	return warnings
}

// tableLimitWarnings compares a table's next limits with its size, and with its writes and reads a second.
func tableLimitWarnings(t *api.Table, next api.TableLimits, writes, reads int) []string {
	var warnings []string
	compare := func(unit string, used, was, limit int) {
		isNewLimit := limit != was && limit > 0
		if isNewLimit && used > limit {
			warnings = append(warnings, fmt.Sprintf("table %s has %d %s, and its limit of %d will refuse requests", t.Name, used, unit, limit))
		}
	}
	if u := t.Usage; u != nil {
		used := cmp.Or(u.Used, new(u.Bytes+u.Rows*rowBytes))
		compare("bytes", int(*used), t.InForce.Size, next.Size)
	}
	compare("writes a second", writes, t.InForce.Writes, next.Writes)
	compare("reads a second", reads, t.InForce.Reads, next.Reads)
	if next.TxnOps < t.InForce.TxnOps || next.RequestBytes < t.InForce.RequestBytes {
		warnings = append(warnings, "table "+t.Name+" will refuse large transactions that it takes today")
	}
	return warnings
}
