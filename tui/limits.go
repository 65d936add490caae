package tui

import (
	"cmp"
	"time"

	"tidal/node/api"
	"tidal/node/kit/bytesize"
)

// nearLimit is the fraction of the size limit at which a table is highlighted. The alert rule uses
// the same threshold.
const nearLimit = 0.9

// limitCell renders a table's size as a percentage of its limit.
func limitCell(t *api.Table, st style) cell {
	if t.InForce.Size == 0 || t.Usage == nil || t.Usage.Used == nil {
		return cell{none, st}
	}
	if t.Usage.Full {
		return cell{"full", bad}
	}
	share := float64(*t.Usage.Used) / float64(t.InForce.Size)
	if share >= nearLimit {
		st = moving
	}
	return cell{percentText(100 * share), st}
}

// limitLines renders the limits that hold for a table.
func limitLines(t *api.Table) (out []line) {
	l := t.InForce
	if l.Size > 0 {
		used := limitCell(t, plain)
		out = append(out, fact("size limit", used.style, "%s: %s", bytesize.Compact(float64(l.Size)), used.text))
	}
	if l.Writes > 0 {
		out = append(out, fact("write limit", plain, "%s/s", amount(float64(l.Writes))))
	}
	if l.Reads > 0 {
		out = append(out, fact("read limit", plain, "%s/s", amount(float64(l.Reads))))
	}
	if l.Keep > 0 && t.History != "" {
		out = append(out, fact("keep", plain, "compacted revisions for %s", api.HistoryOf(time.Duration(l.Keep)*time.Second)))
	}
	if l.TxnOps > 0 || l.RequestBytes > 0 {
		out = append(out, fact("limits", plain, "%d operations and %.3g MiB in a transaction",
			cmp.Or(l.TxnOps, api.DefaultTxnOps), float64(cmp.Or(l.RequestBytes, api.DefaultRequestBytes))/(1<<20)))
	}
	return out
}
