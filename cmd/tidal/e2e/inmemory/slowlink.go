package inmemory

import (
	"context"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// DialFunc opens a connection, as net.Dialer.DialContext does.
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// SlowLink is a link whose connections share a rate in each direction. Like the buffers of a real
// network it takes a write at once, so the writer cannot see how much has arrived.
type SlowLink struct {
	Up, Down Lane
}

// Lane is one direction of a SlowLink.
type Lane struct {
	Carried atomic.Int64 // bytes so far
	Cuts    atomic.Int64 // so many further connections are cut once they have carried cutAfter bytes

	mu   sync.Mutex
	free time.Time // at which the bytes so far have passed
}

const (
	slowRate   = 100_000 // bytes a second
	packetSize = 1400
	cutAfter   = 900_000
)

// Over returns a dial function whose connections pass the link, at 100 KB/s.
func (l *SlowLink) Over(t *testing.T, dial DialFunc) DialFunc {
	t.Helper()
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		far, err := dial(ctx, network, address)
		if err != nil {
			return nil, err
		}
		there, back := newStream(), newStream()
		middle := &conn{in: there, out: back}
		go l.Up.carry(t.Context().Done(), far, middle)
		go l.Down.carry(t.Context().Done(), middle, far)
		return &conn{in: back, out: there, local: far.LocalAddr(), remote: far.RemoteAddr()}, nil
	}
}

// carry copies until a side is closed, and then closes both. After the test it no longer delays.
func (l *Lane) carry(testEnded <-chan struct{}, to, from net.Conn) {
	defer func() {
		_ = to.Close()
		_ = from.Close()
	}()
	packet := make([]byte, packetSize)
	for carried := 0; carried < cutAfter || l.Cuts.Add(-1) < 0; {
		n, err := from.Read(packet)
		if err != nil {
			return
		}
		select {
		case <-time.After(l.reserve(n)):
		case <-testEnded:
		}
		if _, err = to.Write(packet[:n]); err != nil {
			return
		}
		carried += n
		l.Carried.Add(int64(n))
	}
}

// reserve returns the time until so many further bytes have passed.
func (l *Lane) reserve(bytes int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	wait := max(time.Until(l.free), 0) + time.Duration(bytes)*time.Second/slowRate
	l.free = time.Now().Add(wait)
	return wait
}
