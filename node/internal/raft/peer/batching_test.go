package peer_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/peer"
)

const batchedPartBytes = 56 << 10

// partCountingConn counts the writes that are large enough to hold a whole part.
type partCountingConn struct {
	net.Conn

	wholeParts *atomic.Int64
}

func (c partCountingConn) Write(p []byte) (int, error) {
	if len(p) >= batchedPartBytes {
		c.wholeParts.Add(1)
	}
	return c.Conn.Write(p)
}

func TestSnapshotPartLeavesInOneWrite(t *testing.T) {
	parts := []string{"head", strings.Repeat("a", batchedPartBytes), strings.Repeat("b", batchedPartBytes), "end"}
	receive := func(_ context.Context, _ wire.Hello, in *peer.Inbound) error {
		received, err := readAll(in, len(parts))
		if !slices.Equal(received, parts) {
			t.Errorf("the %d parts that arrived differ from those that were sent", len(received))
		}
		return err
	}
	var wholeParts atomic.Int64
	countParts := func(o *peer.Options) {
		o.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
			return partCountingConn{Conn: conn, wholeParts: &wholeParts}, err
		}
	}
	ca := newAuthority(t)
	certA := ca.issue(t, "a", time.Hour)
	certB := ca.issue(t, "b", time.Hour)
	b := startTCP(t, "b", "127.0.0.1:0", ca.server(certB), ca.secure(certB), takes(receive))
	a := startTCP(t, "a", "127.0.0.1:0", ca.server(certA), ca.secure(certA), countParts)
	a.SetPeers(map[string]string{"b": "https://" + b.address})

	if err := a.Ship(t.Context(), "b", source(parts...), anyPosition); err != nil {
		t.Fatal(err)
	}
	if got := wholeParts.Load(); got != 2 {
		t.Errorf("%d of the two large parts left in one write", got)
	}
}
