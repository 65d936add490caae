package bench

import (
	"context"
	crand "crypto/rand"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
)

// backoff is a client's pause after a request that reached no node. Such requests fail at
// once, and would inflate the count of failures.
const backoff = 50 * time.Millisecond

// keyPrefix is followed by the number of the row in each key.
const keyPrefix = "k"

// run is one run of `tidal bench`.
type run struct {
	plan        Plan
	cl          *client.Client
	notes       phrase.Notes
	tables      []string
	value       []byte
	write, read *series
	ledger      ledger // with --verify
	out         Result
}

func newRun(plan Plan, cl *client.Client) *run {
	b := &run{plan: plan, cl: cl, value: make([]byte, plan.Size)}
	_, _ = crand.Read(b.value) // never fails; random bytes do not compress
	b.ledger.failed = map[int]bool{}
	b.reset()
	return b
}

// reset clears the results.
func (b *run) reset() {
	b.write = newSeries()
	b.read = newSeries()
	b.out = Result{Plan: b.plan}
}

// row returns the table and key of row n.
func (b *run) row(n int) (table, key string) {
	return b.tables[n%len(b.tables)], fmt.Sprintf("%s%08d", keyPrefix, n)
}

// fill writes every row once.
func (b *run) fill(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var next atomic.Int64
	var wg sync.WaitGroup
	for range b.plan.Workers() {
		wg.Go(func() {
			for ctx.Err() == nil {
				n := int(next.Add(1)) - 1
				if n >= b.plan.Keys {
					return
				}
				if err := b.fillRow(ctx, n); err != nil {
					cancel(fmt.Errorf("write the rows to read: %w", err))
				}
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// fillRow writes a row, and retries temporary failures.
func (b *run) fillRow(ctx context.Context, n int) error {
	table, key := b.row(n)
	for try := 0; ; try++ {
		_, err := b.cl.Put(ctx, table, key, b.value, client.WriteOptions{})
		var e *api.Error
		if err == nil || try == 20 || (errors.As(err, &e) && e.Outcome() == api.OutcomeDone) {
			return err
		}
		if !sleep.For(ctx, 2*backoff) {
			return ctx.Err()
		}
	}
}

// load runs the clients for length, or until ctx ends, and records the results. It returns ctx.Err().
func (b *run) load(ctx context.Context, length time.Duration, say func(since time.Duration)) error {
	began := time.Now()
	d := &schedule{rate: b.plan.Rate, began: began, end: began.Add(length)}
	var wg sync.WaitGroup
	for i := range b.plan.Workers() {
		reads := b.plan.Reads / 100
		switch {
		case i < b.plan.Writers:
			reads = 0
		case i < b.plan.Writers+b.plan.Readers:
			reads = 1
		}
		wg.Go(func() { b.work(ctx, d, reads) })
	}
	done := make(chan struct{})
	go func() {
		wg.Wait()
		close(done)
	}()
	tick := time.NewTicker(progressInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			say(time.Since(began))
			continue
		case <-done:
		}
		b.out.finish(b, time.Since(began))
		return ctx.Err()
	}
}

// work is the loop of one client.
func (b *run) work(ctx context.Context, d *schedule, reads float64) {
	for {
		from, more := d.next(ctx)
		if !more {
			return
		}
		s, err := b.send(ctx, reads)
		if ctx.Err() != nil && !b.plan.Verify {
			return // a cancelled request is not counted
		}
		s.record(time.Since(from), err)
		if errors.Is(err, client.ErrUnreachable) {
			sleep.For(ctx, backoff)
		}
	}
}

// send sends one request, which is a read with the probability reads. It returns the series in which
// the request counts, also if it has failed.
func (b *run) send(ctx context.Context, reads float64) (*series, error) {
	if b.plan.Verify {
		return b.write, b.writeNewRow(ctx)
	}
	table, key := b.row(rand.IntN(b.plan.Keys)) //nolint:gosec // any row will do

	if reads > 0 && rand.Float64() < reads { //nolint:gosec // the mix is no secret
		_, err := b.cl.Get(ctx, table, key, client.ReadOptions{Local: b.plan.Local})
		return b.read, err
	}
	_, err := b.cl.Put(ctx, table, key, b.value, client.WriteOptions{})
	return b.write, err
}

// schedule assigns start times to requests.
type schedule struct {
	rate       float64 // 0: as soon as a client is free
	began, end time.Time
	taken      atomic.Int64
}

// next waits until the next request is due and returns that time, from which its latency
// counts. It returns false at the end of the run.
func (d *schedule) next(ctx context.Context) (time.Time, bool) {
	now := time.Now()
	if d.rate == 0 {
		return now, now.Before(d.end) && ctx.Err() == nil
	}
	seconds := float64(d.taken.Add(1)-1) / d.rate // may overflow a Duration
	if seconds >= d.end.Sub(d.began).Seconds() || now.After(d.end) {
		sleep.For(ctx, d.end.Sub(now)) // an early end would inflate the measured rate
		return d.end, false
	}
	at := d.began.Add(time.Duration(seconds * float64(time.Second)))
	return at, sleep.For(ctx, at.Sub(now))
}
