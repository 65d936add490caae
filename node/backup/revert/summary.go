package revert

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
)

// revertLevel is the feature level from which a transaction may be as large as a batch.
const revertLevel = 4

// largeRevert is the size from which an atomic revert gets a warning. It takes 1.7 s on links of 10 Mbit/s.
const largeRevert = 1 << 20

// SkippedError fails a revert that has left rows as they are, other than those that --skip-changed has accepted.
func (o *Summary) SkippedError() error {
	skipped := o.Skipped - int64(len(o.Changed))
	if skipped == 0 {
		return nil
	}
	err := fmt.Errorf("table %s still differs from version %s in %s with a lease or a TTL", o.Table, o.To, plural.Count(skipped, "row"))
	return fault.WithHint(fault.WithCode(fault.Degraded, err), "`tidal rows get "+o.Table+" KEY --at "+o.To.String()+"` prints the former value of a skipped row")
}

// CheckLevel refuses a cluster whose feature level is too low for a revert.
func CheckLevel(ctx context.Context, cl *client.Client) error {
	level, err := cl.Level(ctx)
	if err != nil || level.Level >= revertLevel {
		return err
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("it needs feature level %d, and the cluster has level %d", revertLevel, level.Level)),
		"upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or pipe `tidal rows list --at VERSION -o ndjson` into `tidal rows load`")
}

// DescribeRevisions returns the sentences that warn of a revert in several revisions, or in a single large one.
func DescribeRevisions(parts *Parts, inParts bool) string {
	switch {
	case parts.Count > 1:
		return fmt.Sprintf(" It takes at least %d revisions, so it is not atomic.", parts.Count)
	case inParts:
		return " It may take several revisions, so it is not atomic."
	case parts.Bytes() >= largeRevert:
		return fmt.Sprintf(" It is one revision of %s. If the links between the nodes are slower than 100 Mbit/s, "+
			"other writes can fail behind it; --in-parts avoids that, but is not atomic.", bytesize.Text(int64(parts.Bytes())))
	}
	return ""
}

// Summary counts the differences, and is the JSON output of `tidal rows revert`.
type Summary struct {
	Table       string       `json:"table"`
	To          api.Version  `json:"to"`
	From        api.Version  `json:"from"`
	Version     api.Version  `json:"version,omitzero"` // absent if nothing was written
	Puts        int64        `json:"puts"`
	Deletes     int64        `json:"deletes"`
	Skipped     int64        `json:"skipped"`
	Differences []SummaryRow `json:"differences"`
	Changed     []SummaryRow `json:"changed,omitempty"` // left out by --skip-changed, each with the action that it would have had

	Parts Parts `json:"-"`
}

// SummaryRow is a row that differs, with the action for it.
type SummaryRow struct {
	Key       string `json:"key"`
	KeyBase64 []byte `json:"key_base64,omitempty"` // beside an empty Key, if the key is not UTF-8
	Action    string `json:"action"`
}

// Count counts a difference, and returns the action for it.
func (o *Summary) Count(d *Difference) string {
	if d.Skipped != "" {
		o.Skipped++
		return "skip: " + d.Skipped
	}
	o.Parts.Add(d)
	if d.Old == nil {
		o.Deletes++
		return "delete"
	}
	o.Puts++
	return "put"
}

// Record adds the result of the writes, and counts the rows that were left out as skipped.
func (o *Summary) Record(done *Result) {
	o.Version = done.Version
	for i, d := range o.Differences {
		if _, changed := slices.BinarySearch(done.Changed, cmp.Or(d.Key, string(d.KeyBase64))); !changed {
			continue
		}
		if d.Action == "put" {
			o.Puts--
		} else {
			o.Deletes--
		}
		o.Skipped++
		o.Changed = append(o.Changed, d)
		o.Differences[i].Action = "skip: it has changed meanwhile"
	}
}
