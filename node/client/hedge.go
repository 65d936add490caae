package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidal/node/unstable/dialer"
)

// hedgeResult is the end of one attempt of hedge.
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

// hedge sends a request that may be applied any number of times, until it is answered or ctx ends. A slow node may be a frozen
// one, or may wait for an owner like all others. So after each interval the next node is asked too, and the first answer
// counts. hedge also returns when that answer's request was sent.
func (c *Client) hedge(ctx context.Context, q call, interval time.Duration) (*answer, time.Time, error) {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	q.headerTimeout = maxSilence
	q.idempotent = true
	addresses, results, next := c.nodes.NewTurn(), make(chan hedgeResult), time.NewTimer(0)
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
			// An address may stand for several nodes, and its idle connections may all lead to one.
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
			if r.err == nil || isDecided(r.err) {
				return r.answer, r.sent, r.err
			}
			failure = asUnreachable(r.address, r.err)
			failures[r.address] = failure
			// A session goes on, as its certificate may be renewed within the TTL. The caller of a proxy decides that itself.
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
