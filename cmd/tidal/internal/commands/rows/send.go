package rows

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/inflight"
	"tidal/node/load/rowfile"
)

// txnRows is the number of operations that a transaction takes.
const txnRows = 128

// inspect refuses a batch that --whole cannot write, and remembers the first row that only a history table takes.
func (l *load) inspect(rows []rowfile.Row) error {
	if l.whole && firstRequest(rows) < len(rows) {
		return fault.WithHint(fmt.Errorf("with a ttl or a value above 1 MiB, --whole takes up to %d rows and 1.5 MiB, each key once, and no if_version", txnRows),
			"load it without --whole")
	}
	for i := 0; i < len(rows) && l.historyOnly == ""; i++ {
		if what := rows[i].HistoryOnly(); what != "" {
			l.historyOnly = fmt.Sprintf("%s %d has %s", l.unit, rows[i].Number, what)
		}
	}
	return nil
}

// checkTable refuses a plain table once inspect has seen a row that it does not take.
func (l *load) checkTable(ctx context.Context) error {
	if l.historyOnly == "" || l.hasHistory {
		return nil
	}
	table, err := l.client.Table(ctx, l.table)
	if err != nil {
		return err
	}
	l.hasHistory = table.History != ""
	if !l.hasHistory {
		return fault.WithHint(fmt.Errorf("%s, and table %s has no history", l.historyOnly, l.table),
			"a history table takes that row: `tidal tables history "+l.table+" 1h` turns history on")
	}
	return nil
}

// firstRequest returns how many of the first rows one request can write. A transaction also takes the ordinary rows around
// those that need it.
func firstRequest(rows []rowfile.Row) int {
	special := slices.IndexFunc(rows, needsTxn)
	if special < 0 {
		return len(rows)
	}
	n := 0
	size := 0
	keys := map[string]bool{}
	for ; n < min(len(rows), txnRows); n++ {
		size += rows[n].TxnBytes()
		if size > api.MaxHistoryValue || keys[rows[n].Key] || rows[n].HasCondition() {
			break
		}
		keys[rows[n].Key] = true
	}
	return max(n, special)
}

func needsTxn(row rowfile.Row) bool { return row.NeedsTxn() } //nolint:gocritic // for package slices

// sendBatch sends the rows of a batch, in as few requests as they allow.
func (a *app) sendBatch(ctx context.Context, l *load, rows []rowfile.Row) error {
	if err := l.inspect(rows); err != nil {
		return err
	}
	if err := l.checkTable(ctx); err != nil {
		return err
	}
	for {
		n, size := l.nextRequest(rows)
		err := l.window.Send(ctx, size, func() error { return a.sendInParts(ctx, l, rows[:n]) })
		if err != nil || n == len(rows) {
			return err
		}

		rows = rows[n:]
		l.first = rows[0].Number
	}
}

// nextRequest returns how many of the first rows go into the next request, and their size in bytes. It keeps a request
// small on slow links, so that the writes of applications do not wait behind it.
func (l *load) nextRequest(rows []rowfile.Row) (count, size int) {
	rows = rows[:firstRequest(rows)]
	bytesOf := func(row *rowfile.Row) int { return len(row.Text) }
	if !l.keepsBatches {
		return inflight.NextBatch(l.window, rows, bytesOf)
	}

	for i := range rows {
		size += bytesOf(&rows[i])
	}
	return len(rows), size
}

// sendInParts sends a request, and splits it if it is too large for the table. A repeat with the same idempotency key might
// be split differently, so such a request stays whole.
func (a *app) sendInParts(ctx context.Context, l *load, rows []rowfile.Row) error {
	if l.whole || l.key != "" {
		return l.send(ctx, rows)
	}
	return l.parts.send(len(rows), func(from, to int) error {
		if from > 0 {
			l.first = rows[from].Number
		}
		failed := l.send(ctx, rows[from:to])
		if api.CodeOf(failed) == api.CodeTooLarge && l.parts.most == 0 && to-from > 1 {
			a.Notef("a batch is too large for table %s or its disks: sending smaller ones", l.table)
		}
		return failed
	})
}

// send sends a request.
func (l *load) send(ctx context.Context, rows []rowfile.Row) error {
	o := client.BatchOptions{}
	if l.key != "" {
		o.Key = l.key + "/" + strconv.Itoa(l.first)
	}
	v, err := l.write(ctx, rows, o)
	if api.CodeOf(err) == api.CodeOutcomeUnknown {
		return fault.WithHint(err, l.repeatHint())
	}
	if err != nil {
		return err
	}
	l.out.Changes += len(rows)
	l.out.Batches++
	l.out.Version = v.String()
	return nil
}

// write writes rows atomically.
func (l *load) write(ctx context.Context, rows []rowfile.Row, o client.BatchOptions) (api.Version, error) {
	if slices.ContainsFunc(rows, needsTxn) {
		var t api.Txn
		for i := range rows {
			t.Then = append(t.Then, api.Operation{Key: rows[i].Key, Value: rows[i].Value, Delete: rows[i].Delete, TTL: rows[i].TTL})
		}
		result, err := l.client.Txn(ctx, l.table, t, o)
		return result.Version, err
	}
	lines := make([][]byte, len(rows))
	for i := range rows {
		lines[i] = rows[i].Text
	}
	return l.client.BatchLines(ctx, l.table, bytes.Join(lines, []byte("\n")), o)
}

// repeatHint says how to go on after a batch whose outcome is unknown.
func (l *load) repeatHint() string {
	if l.key != "" {
		return "run the same command within 15 minutes: it applies each batch once"
	}
	return "load the input again, which writes its rows once more"
}
