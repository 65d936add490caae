package client

import (
	"sync"
	"time"
)

const (
	// A client earns a retry for every successesPerRetry calls that succeed, and for each retryEvery. It saves up to savedRetries.
	successesPerRetry = 10
	retryEvery        = 100 * time.Millisecond
	savedRetries      = 200
	// slowRetryPause is the least pause before a retry that the budget does not cover.
	slowRetryPause = time.Second
)

// retryBudget keeps the retries of all calls from feeding an overload. The zero value is full.
type retryBudget struct {
	mu   sync.Mutex
	full time.Time // at which the budget is full again
}

func (b *retryBudget) take() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	owed := max(time.Until(b.full), 0) + retryEvery
	if owed > savedRetries*retryEvery {
		return false
	}
	b.full = time.Now().Add(owed)
	return true
}

func (b *retryBudget) noteSuccess() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.full = b.full.Add(-retryEvery / successesPerRetry)
}

// pause returns the time to wait before a retry, of which wanted is the least. The step to another node after a broken
// connection is free.
func (b *retryBudget) pause(wanted time.Duration) time.Duration {
	if wanted == 0 || wanted >= slowRetryPause || b.take() {
		return wanted
	}
	return slowRetryPause
}
