package load

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strconv"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/inflight"
	"tidal/node/load/rowfile"
)

// Result is the JSON output of `tidal rows load`.
type Result struct {
	Table   string `json:"table"`
	Changes int    `json:"changes"`
	Batches int    `json:"batches"`
	Version string `json:"version,omitempty"` // of the last batch
}

// Send writes the rows in their order. Its error says how far it has come.
func (l *Load) Send(ctx context.Context, cl *client.Client) (Result, error) {
	l.client = cl
	l.window = inflight.NewWindow()
	l.result.Table = l.Table

	progress := l.NewProgress()
	err := l.each(files.InterruptibleReader(ctx, l.lines), func(rows []rowfile.Row) error {
		defer func() { progress.Show(l.Table, int64(l.result.Changes)) }()
		return l.sendBatch(ctx, rows)
	})
	progress.End()
	if err != nil {
		return l.result, fmt.Errorf("load %s: %s: %w", l.Name, l.reached(err), err)
	}

	if l.partial {
		l.Notes.Notef("%s: the page has \"next\", so its table has more rows; `tidal rows list TABLE -o ndjson` prints them all", l.Name)
	}
	return l.result, nil
}

// reached describes how far the load had come when err ended it.
func (l *Load) reached(err error) string {
	done := strconv.Itoa(l.result.Changes) + " changes were done"
	if l.result.Changes == 1 {
		done = "1 change was done"
	}
	switch {
	case api.CodeOf(err) == api.CodeOutcomeUnknown:
		return fmt.Sprintf("%s; the outcome of the batch from %s %d on is unknown", done, l.unit, l.first)
	case l.first > 1:
		return fmt.Sprintf("%s, and nothing from %s %d on", done, l.unit, l.first)
	}
	return "nothing was done"
}

// txnRows is the number of operations that a transaction takes.
const txnRows = 128

// inspect refuses a batch that --whole cannot write, and remembers the first row that only a history table takes.
func (l *Load) inspect(rows []rowfile.Row) error {
	if l.Whole && firstRequest(rows) < len(rows) {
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
func (l *Load) checkTable(ctx context.Context) error {
	if l.historyOnly == "" || l.hasHistory {
		return nil
	}
	table, err := l.client.Table(ctx, l.Table)
	if err != nil {
		return err
	}
	l.hasHistory = table.History != ""
	if !l.hasHistory {
		return fault.WithHint(fmt.Errorf("%s, and table %s has no history", l.historyOnly, l.Table),
			"a history table takes that row: `tidal tables history "+l.Table+" 1h` turns history on")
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
func (l *Load) sendBatch(ctx context.Context, rows []rowfile.Row) error {
	if err := l.inspect(rows); err != nil {
		return err
	}
	if err := l.checkTable(ctx); err != nil {
		return err
	}
	for {
		n, size := l.nextRequest(rows)
		err := l.window.Send(ctx, size, func() error { return l.sendInParts(ctx, rows[:n]) })
		if err != nil || n == len(rows) {
			return err
		}

		rows = rows[n:]
		l.first = rows[0].Number
	}
}

// nextRequest returns how many of the first rows go into the next request, and their size in bytes. It keeps a request
// small on slow links, so that the writes of applications do not wait behind it.
func (l *Load) nextRequest(rows []rowfile.Row) (count, size int) {
	rows = rows[:firstRequest(rows)]
	bytesOf := func(row *rowfile.Row) int { return len(row.Text) }
	if !l.KeepsBatches {
		return inflight.NextBatch(l.window, rows, bytesOf)
	}

	for i := range rows {
		size += bytesOf(&rows[i])
	}
	return len(rows), size
}

// sendInParts sends a request, and splits it if it is too large for the table. A repeat with the same idempotency key might
// be split differently, so such a request stays whole.
func (l *Load) sendInParts(ctx context.Context, rows []rowfile.Row) error {
	if l.Whole || l.IdempotencyKey != "" {
		return l.send(ctx, rows)
	}
	return l.parts.send(len(rows), func(from, to int) error {
		if from > 0 {
			l.first = rows[from].Number
		}
		failed := l.send(ctx, rows[from:to])
		if api.CodeOf(failed) == api.CodeTooLarge && l.parts.most == 0 && to-from > 1 {
			l.Notes.Notef("a batch is too large for table %s or its disks: sending smaller ones", l.Table)
		}
		return failed
	})
}

// send sends a request.
func (l *Load) send(ctx context.Context, rows []rowfile.Row) error {
	o := client.BatchOptions{}
	if l.IdempotencyKey != "" {
		o.Key = l.IdempotencyKey + "/" + strconv.Itoa(l.first)
	}
	v, err := l.write(ctx, rows, o)
	if api.CodeOf(err) == api.CodeOutcomeUnknown {
		return fault.WithHint(err, l.repeatHint())
	}
	if err != nil {
		return err
	}
	l.result.Changes += len(rows)
	l.result.Batches++
	l.result.Version = v.String()
	return nil
}

// write writes rows atomically.
func (l *Load) write(ctx context.Context, rows []rowfile.Row, o client.BatchOptions) (api.Version, error) {
	if slices.ContainsFunc(rows, needsTxn) {
		var t api.Txn
		for i := range rows {
			t.Then = append(t.Then, api.Operation{Key: rows[i].Key, Value: rows[i].Value, Delete: rows[i].Delete, TTL: rows[i].TTL})
		}
		result, err := l.client.Txn(ctx, l.Table, t, o)
		return result.Version, err
	}
	lines := make([][]byte, len(rows))
	for i := range rows {
		lines[i] = rows[i].Text
	}
	return l.client.BatchLines(ctx, l.Table, bytes.Join(lines, []byte("\n")), o)
}

// repeatHint says how to go on after a batch whose outcome is unknown.
func (l *Load) repeatHint() string {
	if l.IdempotencyKey != "" {
		return "run the same command within 15 minutes: it applies each batch once"
	}
	return "load the input again, which writes its rows once more"
}

// splitter sends changes in parts that the table's owner takes. That depends on the rows that they replace and on the
// free space of the disks, which only the owner knows.
type splitter struct {
	most int // changes in a part; 0: none was too large so far
}

// send calls try for consecutive parts [from, to) of n changes, and halves a part that is too large.
func (s *splitter) send(n int, try func(from, to int) error) error {
	for from := 0; from < n; {
		size := n - from
		if s.most > 0 {
			size = min(size, s.most)
		}
		err := try(from, from+size)
		switch {
		case api.CodeOf(err) == api.CodeTooLarge && size > 1:
			s.most = size / 2
			continue
		case err != nil:
			return err
		case size == s.most: // later rows may be smaller, and space may return
			s.most += s.most/8 + 1
		}
		from += size
	}
	return nil
}
