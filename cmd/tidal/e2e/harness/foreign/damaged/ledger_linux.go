package damaged

// This file has the test's own client, which remembers each write that a cluster has acknowledged.

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/node/kit/sleep"
)

const (
	// RequestLimit is the time after which the test gives up one request to a server, which may be frozen.
	RequestLimit = 2 * time.Second

	// LedgerWriteInterval is the pause between two writes in the background.
	LedgerWriteInterval = 100 * time.Millisecond
)

// LedgerStore stores numbers in a cluster. It is safe for concurrent use.
type LedgerStore interface {
	// StoreNumber returns nil only if the cluster has acknowledged the write.
	StoreNumber(number int) error

	StoredNumbers() ([]int, error)
}

// Ledger writes a new number each time. It is safe for concurrent use.
type Ledger struct {
	Store LedgerStore

	mu           sync.Mutex
	lastNumber   int
	acknowledged []int
}

// Write tries to store the next number, and remembers it if the cluster has acknowledged it.
func (l *Ledger) Write() error {
	l.mu.Lock()
	l.lastNumber++
	number := l.lastNumber
	l.mu.Unlock()

	if err := l.Store.StoreNumber(number); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, number)

	return nil
}

// AwaitWrite tries new writes until one is acknowledged.
func (l *Ledger) AwaitWrite(limit time.Duration) error {
	return PollSlowly(limit, l.Write)
}

// WriteInBackground writes until stop is called.
func (l *Ledger) WriteInBackground(parent context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(parent)

	var writer sync.WaitGroup
	writer.Go(func() {
		for sleep.For(ctx, LedgerWriteInterval) {
			_ = l.Write() // A write may fail. Only those that are acknowledged count.
		}
	})

	return func() {
		cancel()
		writer.Wait()
	}
}

// CheckWritableAndComplete demands that the cluster takes a write, and has every write that it has acknowledged.
func (l *Ledger) CheckWritableAndComplete() error {
	if err := l.AwaitWrite(OutageLimit); err != nil {
		return fmt.Errorf("the cluster takes no write: %w", err)
	}

	lost, err := l.lostWrites()
	if err != nil {
		return err
	}

	if len(lost) > 0 {
		return fmt.Errorf("%d acknowledged writes are lost: %v", len(lost), lost)
	}

	return nil
}

// ExcuseLostWrites makes later checks ignore the writes that are lost already. It is for losses that tidal cannot have
// caused. For example, NATS 2.9.10 can lose acknowledged writes when the test kills a leader.
func (l *Ledger) ExcuseLostWrites(t *testing.T) {
	t.Helper()

	lost, err := l.lostWrites()
	if err != nil {
		t.Fatalf("the set-up has failed: %v", err)
	}

	if len(lost) > 0 {
		t.Logf("the damage itself has lost the writes %v", lost)
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = slices.DeleteFunc(l.acknowledged, func(number int) bool { return slices.Contains(lost, number) })
}

// lostWrites returns the acknowledged writes that the cluster lacks.
func (l *Ledger) lostWrites() ([]int, error) {
	// The copy precedes the read, so that it has no write that is newer than the answer.
	l.mu.Lock()
	acknowledged := slices.Clone(l.acknowledged)
	l.mu.Unlock()

	var stored []int
	err := PollSlowly(OutageLimit, func() error {
		var readErr error
		stored, readErr = l.Store.StoredNumbers()
		return readErr
	})
	if err != nil {
		return nil, fmt.Errorf("the cluster answers no read: %w", err)
	}

	return slices.DeleteFunc(acknowledged, func(number int) bool { return slices.Contains(stored, number) }), nil
}
