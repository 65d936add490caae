package client

import (
	"sync"
	"time"
)

const (
	// A client earns one retry for every successesPerRetry successful calls, and one more in each
	// interval of retryEvery. It can save up at most savedRetries.
	successesPerRetry = 10
	retryEvery        = 100 * time.Millisecond
	savedRetries      = 200
	// slowRetryPause is the least pause before a retry that the budget does not cover.
	slowRetryPause = time.Second
)

// retryBudget keeps the retries of all calls from feeding an overload. The zero value is full.
type retryBudget struct {
	mu     sync.Mutex
	fullAt time.Time // when the budget will be full again
}

func (b *retryBudget) take() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	owed := max(time.Until(b.fullAt), 0) + retryEvery
	if owed > savedRetries*retryEvery {
		return false
	}
	b.fullAt = time.Now().Add(owed)
	return true
}

func (b *retryBudget) noteSuccess() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.fullAt = b.fullAt.Add(-retryEvery / successesPerRetry)
}

// pause returns the time to wait before a retry. It normally returns wanted unchanged, but raises
// it to slowRetryPause if the budget is used up. If wanted is 0, as when a call moves to another
// node after a broken connection, pause always returns 0 and uses no budget.
func (b *retryBudget) pause(wanted time.Duration) time.Duration {
	if wanted == 0 || wanted >= slowRetryPause || b.take() {
		return wanted
	}
	return slowRetryPause
}
