package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	clients     = 64
	manyClients = 1000
	smallValue  = 128  // bytes
	largeValue  = 6144 // bytes: a vector of 1,536 floats
	timeout     = 10 * time.Second
)

// load is a number of clients, each with one request at a time.
type load struct {
	clients int
	rate    int // requests a second of all clients; 0: as many as possible
	// do makes one attempt at the nth request.
	do func(ctx context.Context, n int) error
}

// count measures so many requests.
func (l load) count(ctx context.Context, requests int) (*measurement, error) {
	return l.while(ctx, func(n int) bool { return n < requests })
}

// lasting measures requests for a time.
func (l load) lasting(ctx context.Context, d time.Duration) (*measurement, error) {
	end := time.Now().Add(d)
	return l.while(ctx, func(int) bool { return time.Now().Before(end) })
}

// during measures requests for as long as a procedure runs.
func (l load) during(ctx context.Context, procedure func() error) (*measurement, error) {
	var ended atomic.Bool
	result := make(chan error, 1)
	go func() {
		defer ended.Store(true)
		result <- procedure()
	}()
	m, err := l.while(ctx, func(int) bool { return !ended.Load() })
	return m, errors.Join(<-result, err)
}

func (l load) while(ctx context.Context, more func(n int) bool) (*measurement, error) {
	m := &meter{begun: time.Now()}
	var running sync.WaitGroup
	var next atomic.Int64
	for range l.clients {
		running.Go(func() {
			for ctx.Err() == nil {
				n := int(next.Add(1)) - 1
				begun := l.await(m.begun, n)
				if !more(n) {
					return
				}
				limited, cancel := context.WithTimeout(ctx, timeout)
				m.add(begun, l.do(limited, n))
				cancel()
			}
		})
	}
	running.Wait()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return m.end()
}

// await waits until the nth request is due, and returns the start of its latency. At a fixed rate that includes any wait
// for a free client.
func (l load) await(begun time.Time, n int) time.Time {
	if l.rate > 0 {
		due := begun.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
		if time.Until(due) < 0 {
			return due
		}
		time.Sleep(time.Until(due))
	}
	return time.Now()
}

func rowKey(n int) string { return fmt.Sprintf("k%08d", n) }

// randomValue returns bytes that no store can compress.
func randomValue(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.Read(value) // never fails
	return value
}
