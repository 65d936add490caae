package dialer

import (
	"context"
	"net"
	"slices"
	"sync"
	"time"
)

const (
	// connectTimeout is the time that one address has to accept. It does not include the lookup.
	connectTimeout = 3 * time.Second
	// nextAddressAfter is the wait for one address before the next is tried beside it.
	nextAddressAfter = 200 * time.Millisecond
)

// Dialer opens TCP connections. The zero value is ready for use, also by several goroutines.
//
// Unlike net.Dialer it remembers two things about each name. One is the last good answer of the
// resolver, which serves while a lookup is slow or fails. The other is the address that worked last,
// at which the next connection begins. So keep one Dialer for as long as its connections are needed.
type Dialer struct {
	// Lookup returns the IP addresses of a host; nil: the system's resolver.
	Lookup func(ctx context.Context, host string) ([]string, error)
	// Connect connects to IP:PORT; nil: the system's network.
	Connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu    sync.Mutex
	names map[string]*name // by HOST:PORT
}

type skipKey struct{}

// Skipping returns a context with which a dial begins so many addresses after the preferred one.
// A frozen node still accepts connections, so only the caller can know that it needs another.
func Skipping(ctx context.Context, addresses int) context.Context {
	return context.WithValue(ctx, skipKey{}, addresses)
}

// DialContext connects to HOST:PORT. The wait for a name's first lookup counts as progress of ctx.
func (d *Dialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	if !isName(address) {
		return d.connect(ctx, network, address)
	}
	targets, err := d.resolve(ctx, address)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	skip, _ := ctx.Value(skipKey{}).(int)
	first := d.race(ctx, network, rotated(targets, skip))
	if first.err == nil && skip == 0 && first.target != targets[0] {
		d.Prefer(address, first.target)
	}
	return first.conn, first.err
}

// Prefer makes later connections to HOST:PORT begin at the target IP:PORT.
func (d *Dialer) Prefer(address, target string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.names[address]; n != nil {
		n.targets = rotated(n.targets, max(slices.Index(n.targets, target), 0))
	}
}

// Count returns the number of addresses that are known for HOST:PORT. It is 0 for an IP address.
func (d *Dialer) Count(address string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n := d.names[address]; n != nil {
		return len(n.targets)
	}
	return 0
}

// rotated returns a copy of the targets that begins so many places later.
func rotated(targets []string, places int) []string {
	first := places % max(len(targets), 1)
	return slices.Concat(targets[first:], targets[:first])
}

func (d *Dialer) connect(ctx context.Context, network, target string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	if d.Connect != nil {
		return d.Connect(ctx, network, target)
	}
	return new(net.Dialer).DialContext(ctx, network, target)
}

// attempt is the result of connecting to one target.
type attempt struct {
	target string
	conn   net.Conn
	err    error
}

// race tries the targets in order, without waiting long for any. It returns the first connection,
// or else the failure of the first target.
func (d *Dialer) race(ctx context.Context, network string, targets []string) attempt {
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	decided := make(chan struct{})
	defer close(decided)
	results := make(chan attempt)
	try := func(target string) {
		conn, err := d.connect(ctx, network, target)
		select {
		case results <- attempt{target: target, conn: conn, err: err}:
		case <-decided:
			if err == nil {
				_ = conn.Close() // it was never used
			}
		}
	}
	var failure attempt
	for started, failed := 0, 0; failed < len(targets); {
		if started < len(targets) {
			target := targets[started]
			started++
			running.Go(func() { try(target) })
		}
		select {
		case <-time.After(nextAddressAfter):
		case result := <-results:
			if result.err == nil {
				return result
			}
			failed++
			if result.target == targets[0] {
				failure = result
			}
		}
	}
	return failure
}
