package interop_test

// This file has the test's own client, which remembers each write that a cluster has acknowledged.

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidal/node/unstable/sleep"
)

const (
	// damagedRequestLimit is the time after which the test gives up one request to a server, which may be frozen.
	damagedRequestLimit = 2 * time.Second

	ledgerWriteInterval = 100 * time.Millisecond
)

// ledgerStore stores numbers in a cluster. It is safe for concurrent use.
type ledgerStore interface {
	// storeNumber returns nil only if the cluster has acknowledged the write.
	storeNumber(number int) error

	storedNumbers() ([]int, error)
}

// writeLedger writes a new number each time. It is safe for concurrent use.
type writeLedger struct {
	store ledgerStore

	mu           sync.Mutex
	lastNumber   int
	acknowledged []int
}

func (l *writeLedger) write() error {
	l.mu.Lock()
	l.lastNumber++
	number := l.lastNumber
	l.mu.Unlock()

	if err := l.store.storeNumber(number); err != nil {
		return err
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = append(l.acknowledged, number)

	return nil
}

// forgetWrites makes later checks ignore the writes so far.
func (l *writeLedger) forgetWrites() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acknowledged = nil
}

// awaitWrite tries new writes until one is acknowledged.
func (l *writeLedger) awaitWrite(limit time.Duration) error {
	return pollSlowly(limit, l.write)
}

// writeInBackground writes until stop is called.
func (l *writeLedger) writeInBackground(parent context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(parent)

	var writer sync.WaitGroup
	writer.Go(func() {
		for sleep.For(ctx, ledgerWriteInterval) {
			_ = l.write() // A write may fail. Only those that are acknowledged count.
		}
	})

	return func() {
		cancel()
		writer.Wait()
	}
}

// checkWritableAndComplete demands that the cluster takes a write, and has every write that it has acknowledged.
func (l *writeLedger) checkWritableAndComplete() error {
	if err := l.awaitWrite(outageLimit); err != nil {
		return fmt.Errorf("the cluster takes no write: %w", err)
	}

	// The copy precedes the read, so that it has no write that is newer than the answer.
	l.mu.Lock()
	acknowledged := slices.Clone(l.acknowledged)
	l.mu.Unlock()

	var stored []int
	err := pollSlowly(outageLimit, func() error {
		var readErr error
		stored, readErr = l.store.storedNumbers()
		return readErr
	})
	if err != nil {
		return fmt.Errorf("the cluster answers no read: %w", err)
	}

	var lost []int
	for _, number := range acknowledged {
		if !slices.Contains(stored, number) {
			lost = append(lost, number)
		}
	}

	if len(lost) > 0 {
		return fmt.Errorf("%d of %d acknowledged writes are lost: %v", len(lost), len(acknowledged), lost)
	}

	return nil
}
