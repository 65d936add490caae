package node

import (
	"context"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/config"
	"tidal/node/internal/certs/registry"
	"tidal/node/internal/certs/renew"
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
	s.Folder.Dial, s.IssuerClock = n.o.Dial, n.o.Faults.IssuerClock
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
