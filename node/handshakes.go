package node

import (
	"context"
	"crypto/tls"
	"path/filepath"
	"time"

	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/front/server"
)

// recordingServer records each handshake that the listener reports to the server.
type recordingServer struct {
	*server.Server

	seen *certwatch.Handshakes
}

// HandshakeDone implements listener.Server.
func (s recordingServer) HandshakeDone(c *tls.Conn) {
	s.Server.HandshakeDone(c)
	s.seen.Record(c.ConnectionState(), time.Now())
}

// HandshakeFailed implements listener.Server.
func (s recordingServer) HandshakeFailed(c *tls.Conn, err error) {
	s.seen.RecordRefusal(c.RemoteAddr(), err, time.Now())
}

// handshakesSaveInterval is the interval at which the record of TLS handshakes is saved. A crash
// loses at most the handshakes of one interval.
const handshakesSaveInterval = 5 * time.Minute

func (n *node) handshakesFile() string { return filepath.Join(n.o.Config.Node.Data, "HANDSHAKES") }

// keepHandshakes loads the record of TLS handshakes that earlier runs of the node have left, and
// then saves it periodically until ctx ends.
func (n *node) keepHandshakes(ctx context.Context) error {
	if err := n.seenHandshakes.Load(n.handshakesFile()); err != nil {
		n.log.WarnContext(ctx, "handshakes of the previous run are unreadable", "error", err)
	}
	tick := time.NewTicker(handshakesSaveInterval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			n.saveHandshakes()
		case <-ctx.Done():
			return nil
		}
	}
}

func (n *node) saveHandshakes() {
	if n.lock.Moved(n.o.Config.Node.Data) {
		return
	}
	if err := n.seenHandshakes.Save(n.handshakesFile()); err != nil {
		n.log.Warn("handshakes not saved", "error", err)
	}
}
