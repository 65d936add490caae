package node

import (
	"context"
	"crypto/tls"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/config"
	"tidal/node/internal/certs/certwatch"
	"tidal/node/internal/certs/registry"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/front/server"
	"tidal/pki"
)

// certSetup returns the certificate settings in c, without a dialer. The method node.certSetup adds
// the dialer.
func certSetup(c config.Config) registry.Setup {
	var host string
	if u, err := url.Parse(c.Node.Advertise); err == nil { // the configuration was checked
		host = u.Hostname()
	}
	return registry.Setup{
		Node:    c.Node.ID,
		Cluster: c.Cluster.Name,
		Files: pki.Files{
			CA:        c.TLS.CA,
			Cert:      c.TLS.Cert,
			Key:       c.TLS.Key,
			Dialled:   host,
			Delivered: filepath.Join(c.Node.Data, "delivered"),
		},
		Folder: renew.Options{Dir: c.TLSDir(), Host: host, Self: c.Node.Advertise, Now: time.Now},
		Seeds:  append(slices.Sorted(maps.Values(c.Cluster.Members)), c.Cluster.Join...),
	}
}

func (n *node) certSetup() registry.Setup {
	s := certSetup(n.o.Config)
	s.Folder.Dial = n.o.Dial
	s.IssuerClock = n.o.Faults.IssuerClock
	return s
}

// loadKeys loads the node's certificates, unless the cluster is in plaintext.
func (n *node) loadKeys(ctx context.Context) (err error) {
	if !n.o.Config.Plaintext() {
		n.keys, err = new(n.certSetup()).Load(ctx)
	}
	return err
}

// checkKeys returns an error if a node with the configuration c would find no usable certificates.
func checkKeys(c config.Config) error {
	if c.Plaintext() {
		return nil
	}
	return new(certSetup(c)).Check()
}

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
