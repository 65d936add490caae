package bench

import (
	"bytes"
	"context"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"tidal/node/client"
)

// ledger knows which rows of a run with --verify were acknowledged. Rows are numbered from 0, and
// each is written once. It stores only the failures, so a long run needs no more memory.
type ledger struct {
	mu     sync.Mutex
	sent   int
	failed map[int]bool
}

// nextRow returns the number of a row that has not been written yet.
func (l *ledger) nextRow() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.sent++
	return l.sent - 1
}

func (l *ledger) noteFailure(row int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.failed[row] = true
}

// Verification is the result of --verify.
type Verification struct {
	Acknowledged int `json:"acknowledged"`
	Failed       int `json:"failed"`
	Lost         int `json:"lost"` // acknowledged rows that are missing, or have another value
}

// writeNewRow writes a row of a run with --verify. The write outlasts an interrupt, because a request
// that hangs until then would otherwise go uncounted.
func (b *run) writeNewRow(ctx context.Context) error {
	row := b.ledger.nextRow()
	table, key := b.row(row)
	_, err := b.cl.Put(context.WithoutCancel(ctx), table, key, b.value, client.WriteOptions{})
	if err != nil {
		b.ledger.noteFailure(row)
	}
	return err
}

// readBack compares the tables with the ledger, after all writers have ended. The row of a failed
// write may or may not exist, so it is ignored.
func (b *run) readBack(ctx context.Context, cl *client.Client) (*Verification, error) {
	intact := 0
	for _, table := range b.tables {
		for row, err := range cl.Rows(ctx, table, client.ScanOptions{}) {
			if err != nil {
				return nil, fmt.Errorf("read table %s back: %w", table, err)
			}
			if b.wasAcknowledged(table, row.Key) && bytes.Equal(row.Value, b.value) {
				intact++
			}
		}
	}
	failed := len(b.ledger.failed)
	acknowledged := b.ledger.sent - failed
	return &Verification{Acknowledged: acknowledged, Failed: failed, Lost: acknowledged - intact}, nil
}

func (b *run) wasAcknowledged(table, key string) bool {
	row, err := strconv.Atoi(strings.TrimPrefix(key, keyPrefix))
	if err != nil || row < 0 || row >= b.ledger.sent {
		return false
	}
	writtenTable, writtenKey := b.row(row)
	return table == writtenTable && key == writtenKey && !b.ledger.failed[row]
}
