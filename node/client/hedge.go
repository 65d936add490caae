package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidal/node/kit/dialer"
)

// hedgeResult is the outcome of one of the concurrent attempts that hedge makes.
type hedgeResult struct {
	sent    time.Time
	address string
	answer  *answer
	err     error
}

func (r hedgeResult) deliver(ctx context.Context, results chan<- hedgeResult) {
	select {
	case results <- r:
	case <-ctx.Done():
	}
}

// hedge sends the request q until it is answered or ctx ends. q must be safe to apply any number of
// times. After each interval, hedge also asks the next node, and the first answer wins. Earlier
// attempts keep running, because the client cannot tell a frozen node from one that waits for the
// table's owner. hedge also returns the time at which the winning request was sent.
func (c *Client) hedge(ctx context.Context, q call, interval time.Duration) (*answer, time.Time, error) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	q.headerTimeout = maxSilence
	q.idempotent = true
	addresses := c.nodes.NewTurn()
	results := make(chan hedgeResult)
	next := time.NewTimer(0)
	defer next.Stop()
	failure := errors.New("no node has answered")
	failures := map[string]error{} // the last one of each address
	unanswered := map[string]int{} // attempts so far, by address
	for n, waiting := 0, 0; ; {
		select {
		case <-next.C:
			next.Reset(interval)
			if waiting > 0 && !c.retries.take() {
				continue
			}
			r := hedgeResult{sent: time.Now()}
			r.address, _ = addresses.Next()
			// An address may stand for several nodes, while its idle connections all lead to the
			// same one. So a repeated attempt dials the host's next IP address, and bypasses the
			// idle connections if the client has no other endpoint.
			earlier := unanswered[r.address]
			unanswered[r.address]++
			attempt := q
			attempt.newConnection = earlier > 0 && len(c.nodes.Route()) == 1
			running.Go(func() {
				r.answer, r.err = c.sendVerified(dialer.Skipping(ctx, earlier), r.address, attempt)
				r.deliver(ctx, results)
			})
			n++
			waiting++
		case r := <-results:
			waiting--
			if r.err == nil && n > 1 {
				c.nodes.Prefer(r.address)
			}
			if r.err == nil || isFinal(r.err) {
				return r.answer, r.sent, r.err
			}
			failure = asUnreachable(r.address, r.err)
			failures[r.address] = failure
			// If all nodes refuse the certificate, a proxied request fails, so that the proxy's
			// caller can decide what to do. A session keeps trying, because its certificate may be
			// renewed before its lease expires.
			if q.proxied && c.allRefuseCertificate(failures) {
				return nil, time.Time{}, failure
			}
			next.Reset(min(c.retries.pause(retryPause), interval))
		case <-ctx.Done():
			return nil, time.Time{}, failure
		}
	}
}

func (c *Client) allRefuseCertificate(failures map[string]error) bool {
	for _, address := range c.nodes.Route() {
		if !errors.Is(failures[address], ErrCertificateRefused) {
			return false
		}
	}
	return true
}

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
