package dialer_test

import (
	"context"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/kit/dialer"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

const (
	first  = "192.0.2.1"
	second = "192.0.2.2"
	dead   = "192.0.2.3"
)

// connTo is a connection that only knows its target.
type connTo struct {
	net.Conn

	target string
}

func connect(ctx context.Context, _, target string) (net.Conn, error) {
	if target == dead+":1" {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return connTo{target: target}, nil
}

func TestDialsThroughTheFaultsOfAName(t *testing.T) {
	const slow = 5 * time.Second
	type step struct {
		name   string
		answer []string
		err    error
		delay  time.Duration
		want   string // "": the dial fails
		took   time.Duration
	}
	steps := []step{
		{name: "the first lookup outlasts its dial", answer: []string{first}, delay: slow, took: 2 * time.Second},
		{name: "its answer serves the next dial", answer: []string{first}, delay: slow, want: first, took: 100 * time.Millisecond},
		{name: "the nameserver fails", err: &net.DNSError{IsTemporary: true}, want: first},
		{name: "a new address", answer: []string{second}, want: second},
		{name: "the name is gone", err: &net.DNSError{IsNotFound: true}},
		{name: "the first address is dead", answer: []string{dead, first}, want: first, took: 200 * time.Millisecond},
		{name: "the dead address is remembered", answer: []string{dead, first}, want: first},
	}
	synctest.Test(t, func(t *testing.T) {
		var current atomic.Pointer[step]
		d := dialer.Dialer{Connect: connect}
		d.Lookup = func(ctx context.Context, _ string) ([]string, error) {
			s := current.Load()
			if !sleep.For(ctx, s.delay) {
				return nil, ctx.Err()
			}
			return s.answer, s.err
		}
		for _, s := range steps {
			current.Store(&s)
			began := time.Now()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			conn, err := d.DialContext(ctx, "tcp", "node.test:1")
			cancel()
			got, _ := conn.(connTo)
			if took := time.Since(began); strings.TrimSuffix(got.target, ":1") != s.want || took != s.took {
				t.Errorf("%s: reached %q after %s: %v", s.name, got.target, took, err)
			}
			<-time.After(2 * slow)
		}
	})
}

func TestSlowLookupsThatFailDoNotExtendACallForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := dialer.Dialer{Connect: connect}
		d.Lookup = func(ctx context.Context, _ string) ([]string, error) {
			sleep.For(ctx, time.Second)
			return nil, &net.DNSError{IsTimeout: true}
		}
		ctx, cancel := progress.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		for range 10 {
			_, _ = d.DialContext(ctx, "tcp", "node.test:1")
		}
		if ctx.Err() == nil {
			t.Error("the call goes on after ten failed lookups")
		}
		<-time.After(time.Minute) // the last lookup outlives its dial
	})
}
