package listing

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
)

// WriteLimits prints the limits that hold for a table, and whether each is its own.
func WriteLimits(a console.App, t *api.Table) error {
	size := func(bytes int) string { return bytesize.Text(int64(bytes)) }
	perSecond := func(n int) string { return strconv.Itoa(n) + "/s" }
	var rows [][]string
	for _, limit := range []struct {
		name       string
		own, holds int
		text       func(int) string
	}{
		{"size", t.Limits.Size, t.InForce.Size, size},
		{"writes", t.Limits.Writes, t.InForce.Writes, perSecond},
		{"reads", t.Limits.Reads, t.InForce.Reads, perSecond},
		{"txn-ops", t.Limits.TxnOps, cmp.Or(t.InForce.TxnOps, api.DefaultTxnOps), strconv.Itoa},
		{"request-size", t.Limits.RequestBytes, cmp.Or(t.InForce.RequestBytes, api.DefaultRequestBytes), size},
		{"keep", t.Limits.Keep, t.InForce.Keep, Keep},
	} {
		row := []string{limit.name, "none", "default"}
		if limit.holds > 0 {
			row[1] = limit.text(limit.holds)
		}
		if limit.own != 0 {
			row[2] = "table"
		}
		rows = append(rows, row)
	}
	if t.Usage != nil && t.Usage.Used != nil {
		rows[0][1] = SizeLimit(*t)
	}
	return a.WriteTable([]string{"LIMIT", "VALUE", "SET BY"}, rows)
}

// SizeLimit returns a table's size limit with the share that it uses, or a dash.
func SizeLimit(t api.Table) string {
	if t.InForce.Size == 0 {
		return "-"
	}
	limit := bytesize.Text(int64(t.InForce.Size))
	switch {
	case t.Usage == nil || t.Usage.Used == nil:
		return limit
	case t.Usage.Full:
		return limit + ", full"
	}
	return fmt.Sprintf("%s, %d%% used", limit, 100**t.Usage.Used/uint64(t.InForce.Size))
}

// Unconfirmed returns the error of a change that some nodes may not enforce yet, or nil without such nodes.
func Unconfirmed(nodes []string) error {
	if len(nodes) == 0 {
		return nil
	}
	err := fmt.Errorf("the change is stored, and %s did not confirm it: %s", plural.Count(len(nodes), "node"), strings.Join(nodes, ", "))
	return fault.WithHint(fault.WithCode(fault.NotReady, err), "a node enforces it once it has caught up with the metadata; repeat the command to ask again")
}

// Keep returns the time for which a table keeps compacted revisions, or a dash.
func Keep(seconds int) string {
	if seconds == 0 {
		return "-"
	}
	return string(api.HistoryOf(time.Duration(seconds) * time.Second))
}
