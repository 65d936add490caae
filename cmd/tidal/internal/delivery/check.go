package delivery

import (
	"context"
	"crypto/x509"
	"fmt"
	"net/url"
	"sync"
	"time"

	"tidal/cmd/tidal/internal/recipe"
	"tidal/pki"
)

// Served describes the certificate at one address of a node. Name is the node, and Path the address.
type Served struct {
	pki.Entry

	Issued string `json:"issued,omitempty"` // This is the serial number in the folder.
	Stale  bool   `json:"stale,omitempty"`  // The certificate or the trust differs from the folder.
	Silent bool   `json:"silent,omitempty"` // The address makes no handshake.
}

// Check judges the certificate at each address, which must also be valid for the given names. It
// makes only handshakes, so it needs neither ssh nor tls.install.
func (s *System) Check(ctx context.Context, names []string) ([]*Served, error) {
	config, err := recipe.ClientTLS(s.Client)
	if err != nil {
		return nil, err
	}
	f := &folder{client: config.Certificates}
	if s.Dir != "" {
		if f, err = readFolder(s.Dir, s.Client); err != nil {
			return nil, err
		}
	}
	var all []*Served
	var group sync.WaitGroup
	for _, n := range nodesOf(s.Cluster) {
		for _, address := range n.Served {
			served := &Served{Entry: pki.Entry{Kind: "served", Name: n.Node, Path: address.Host}}
			all = append(all, served)
			group.Go(func() { served.judge(ctx, f, address, config.RootCAs, names) })
		}
	}
	group.Wait()
	return all, ctx.Err()
}

func (s *Served) judge(ctx context.Context, f *folder, address *url.URL, roots *x509.CertPool, names []string) {
	found, err := f.examine(ctx, address)
	if err != nil {
		s.Silent = true
		s.Problem = fmt.Sprintf("%s makes no handshake: %v", address.Host, err)
		return
	}
	leaf := found.chain[0]
	s.Serial = pki.Serial(leaf)
	s.Issuer = leaf.Issuer.CommonName
	s.NotBefore = leaf.NotBefore
	s.NotAfter = leaf.NotAfter
	s.State = StateByDates(leaf)
	if f.dir != "" {
		s.compareWithIssued(f, found)
	}
	if s.State != pki.StateOK && s.State != pki.StateDue {
		return
	}
	for _, name := range append([]string{address.Hostname()}, names...) {
		if err = verifyServer(found.chain, roots, name); err != nil {
			s.State = pki.StateBroken
			s.Problem = fmt.Sprintf("clients refuse the certificate at %s: %v", address.Host, err)
		}
	}
}

func (s *Served) compareWithIssued(f *folder, found endpoint) {
	issued, err := pki.ReadCert(pki.NodeFiles(f.dir, f.holderOf(s.Name)).Cert)
	if err == nil {
		s.Issued = pki.Serial(issued)
		err = found.checkServes(issued)
	}
	if err != nil {
		s.Stale = true
		s.Problem = err.Error()
	}
}

// StateByDates returns the state of any certificate, judged only by its dates.
func StateByDates(leaf *x509.Certificate) pki.State {
	switch now := time.Now(); {
	case now.Before(leaf.NotBefore):
		return pki.StateEarly
	case now.After(leaf.NotAfter):
		return pki.StateExpired
	case pki.Due(leaf, now):
		return pki.StateDue
	}
	return pki.StateOK
}
