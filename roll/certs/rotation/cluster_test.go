package rotation_test

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/node/kit/phrase/phrasetest"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

const (
	life       = 10 * time.Minute // of automatic certificates
	followTime = 2 * time.Second  // that the second node needs for a trust record, and twice that the third
	clientID   = "spiffe://prod/role/writer/app"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// holder is a node or a client.
type holder struct {
	name  string
	roots []*x509.Certificate
	chain []*x509.Certificate // an automatic certificate has only its issuer
	down  bool

	started  time.Time     // of a node
	lag      time.Duration // after which it follows a trust record
	followed uint64        // the number of that record

	configured []api.ConfiguredFile // of a node
	mayWrite   bool                 // a delivery updates those files
}

// root returns the fingerprint of the root under which other accepts the holder's certificate, or "".
func (h *holder) root(other *holder) string {
	for _, root := range other.roots {
		if bytes.Equal(h.chain[len(h.chain)-1].AuthorityKeyId, root.SubjectKeyId) {
			return pki.Fingerprint(root)
		}
	}
	return ""
}

// cluster is three nodes and a client. It fails the test whenever one of them would refuse another.
type cluster struct {
	t   *testing.T
	dir string

	mu          sync.Mutex
	nodes       []*holder
	client      *holder
	twin        *holder                // a second instance of the client, which takes no files by itself; nil: none
	earlier     []api.Handshake        // further handshakes that each node lists
	enrolled    []api.Enrolment        // further entries of the registry
	output      strings.Builder        // the notes of the command
	stubborn    bool                   // the client does not take its new files
	connections func() []api.CertConns // returns those that each node lists; nil: none
	rotation    api.Rotation
	trust       *api.SignedTrust
	publishedAt time.Time

	// The command is interrupted at the moment with the number killAt. Each change has two: before and after its effect.
	moments, killAt int
	kill            context.CancelFunc
}

func newCluster(t *testing.T, automatic bool) *cluster {
	t.Helper()
	c := &cluster{t: t, dir: t.TempDir(), client: &holder{name: "the client", lag: 2 * api.RenewalInterval(life)}}
	plan := pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}, {ID: "b"}, {ID: "c"}}, Clients: []pki.Client{{Name: "app", Role: "writer"}}}
	must(pki.Gen(t.Context(), c.dir, plan, time.Now()))
	for i, n := range plan.Nodes {
		node := &holder{name: n.ID, lag: time.Duration(i) * followTime, configured: currentFiles()}
		node.load(pki.NodeFiles(c.dir, n.ID))
		c.nodes = append(c.nodes, node)
	}
	c.client.load(pki.ClientFiles(c.dir, "app"))
	if automatic {
		err := authority.MakeAutomatic(t.Context(), c.notes(), c, c.dir, authority.Conversion{Life: life, Timeout: time.Minute})
		if err != nil {
			t.Fatal(err)
		}
		c.moments = 0
	}
	return c
}

func (c *cluster) notes() phrase.Notes {
	return phrasetest.Notes{To: io.MultiWriter(c.t.Output(), &c.output)}
}

func (h *holder) load(f pki.Files) {
	h.roots, h.chain = parsePEM(string(must(os.ReadFile(f.CA)))), parseChain(string(must(os.ReadFile(f.Cert))))
}

// parseChain leaves out any bridge, so that the phases must be safe without one.
func parseChain(text string) []*x509.Certificate { return parsePEM(text)[:2] }

func currentFiles() []api.ConfiguredFile {
	return []api.ConfiguredFile{{Setting: api.SettingCert}, {Setting: api.SettingCA}}
}

func (h *holder) certificates() api.Certificates {
	leaf := h.chain[0]
	report := api.Certificates{
		Identity: "spiffe://prod/node/" + h.name, Serial: pki.Serial(leaf), Key: certrules.KeyOf(leaf), NotBefore: leaf.NotBefore,
		Issuers: []string{pki.Serial(h.chain[len(h.chain)-1])}, Configured: h.configured,
	}
	for _, root := range h.roots {
		report.Roots = append(report.Roots, api.Root{Fingerprint: pki.Fingerprint(root)})
	}
	return report
}

func parsePEM(text string) []*x509.Certificate {
	return authority.ParseCerts(certrules.DecodePEM([]byte(text)))
}

func (c *cluster) holders() []*holder {
	all := append(slices.Clone(c.nodes), c.client)
	if c.twin != nil {
		all = append(all, c.twin)
	}
	return all
}

// advanceLocked lets the holders take what is due to them.
func (c *cluster) advanceLocked() {
	if c.trust == nil {
		if !c.stubborn {
			c.client.load(pki.ClientFiles(c.dir, "app"))
		}
		c.checkLocked()
		return
	}
	record := must(c.trust.Decode())
	for _, h := range c.holders() {
		if h.followed < record.Number && time.Since(c.publishedAt) >= h.lag {
			h.roots, h.chain, h.followed = authority.ParseCerts(record.Roots), authority.ParseCerts(record.Issuers[:1]), record.Number
			c.checkLocked()
		}
	}
}

func (c *cluster) checkLocked() {
	for _, h := range c.holders() {
		for _, other := range c.holders() {
			connect := slices.Contains(c.nodes, h) || slices.Contains(c.nodes, other)
			if connect && h.root(other) == "" {
				c.t.Errorf("in phase %q, %s refuses %s", c.rotation.Phase, other.name, h.name)
			}
		}
	}
}

// change makes a change, unless the command is interrupted before it.
func (c *cluster) change(ctx context.Context, effect func()) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	interrupted := func() bool {
		c.moments++
		if c.moments == c.killAt {
			c.kill()
		}
		return ctx.Err() != nil
	}
	if ctx.Err() != nil || interrupted() {
		return ctx.Err()
	}
	c.advanceLocked()
	effect()
	c.checkLocked()
	interrupted()
	return ctx.Err()
}

func (c *cluster) node(name string) *holder {
	return c.nodes[slices.IndexFunc(c.nodes, func(h *holder) bool { return h.name == name })]
}

func (c *cluster) Status(ctx context.Context) (api.Status, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.advanceLocked()
	s := api.Status{Cluster: "prod"}
	for _, n := range c.nodes {
		s.Members = append(s.Members, api.Member{Node: n.name, Voter: true, Live: !n.down, Lease: &api.Lease{Address: n.name}})
	}
	return s, ctx.Err()
}

func (c *cluster) FreshStatus(ctx context.Context) (api.Status, error) { return c.Status(ctx) }

func (c *cluster) LocalStatus(_ context.Context, address string) (api.LocalStatus, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	n := c.node(address)
	s := api.LocalStatus{
		Certificates: new(n.certificates()),
		Handshakes:   []api.Handshake{{Identity: clientID, Key: clientID, Root: c.client.root(n), Last: time.Now(), NotAfter: time.Now().Add(life)}},
	}
	s.Started = n.started
	if c.twin != nil {
		root := c.twin.root(n)
		s.Handshakes = append(s.Handshakes, api.Handshake{Identity: clientID, Issuer: root, Root: root, Ago: 1000, NotAfter: time.Now().Add(life)})
	}
	for _, h := range c.earlier {
		h.Ago = time.Since(h.Last).Milliseconds()
		s.Handshakes = append(s.Handshakes, h)
	}
	if n.followed > 0 {
		s.Renewal = &api.RenewalStatus{Trust: n.followed, IssuedBy: "a", Root: n.root(n)}
	}
	if c.connections != nil {
		s.Connections = c.connections()
	}
	return s, nil
}

func (c *cluster) DeliverCerts(ctx context.Context, address string, d api.Delivery) (api.Certificates, error) {
	if c.trust != nil {
		return api.Certificates{}, errors.New("its certificate is automatic")
	}
	n := c.node(address)
	err := c.change(ctx, func() {
		if d.Bundle != "" {
			n.roots = parsePEM(d.Bundle)
		}
		if d.Chain != "" {
			n.chain = parseChain(d.Chain)
		}
		if n.mayWrite {
			n.configured = currentFiles()
		}
	})
	return n.certificates(), err
}

func (*cluster) IssuerKey(_ context.Context, address string) (api.IssuerKey, error) {
	key := must(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	return api.IssuerKey{Node: address, PublicKey: must(x509.MarshalPKIXPublicKey(key.Public()))}, nil
}

func (c *cluster) Registry(context.Context) (api.Registry, error) {
	r := api.Registry{Trust: c.trust}
	if c.trust == nil {
		return r, nil
	}
	r.Enrolled = append(slices.Clone(c.enrolled), api.Enrolment{Identity: clientID, Key: clientID})
	for _, issuer := range authority.ParseCerts(must(c.trust.Decode()).Issuers) {
		node := issuer.Subject.SerialNumber
		r.Issuers = append(r.Issuers, api.Issuer{Node: node, Key: certrules.KeyOf(issuer), State: api.IssuerActive})
		r.Enrolled = append(r.Enrolled, api.Enrolment{Identity: "spiffe://prod/node/" + node, Key: node})
	}
	return r, nil
}

func (c *cluster) PublishTrust(ctx context.Context, record api.SignedTrust) error {
	return c.change(ctx, func() {
		if c.trust == nil || !slices.Equal(c.trust.Record, record.Record) {
			c.trust, c.publishedAt = &record, time.Now()
		}
	})
}

func (*cluster) Revoked(context.Context) ([]api.Revocation, error) { return nil, nil }

func (c *cluster) Rotation(context.Context) (api.Rotation, error) { return c.rotation, nil }

func (c *cluster) Rotate(ctx context.Context, r api.Rotation) error {
	return c.change(ctx, func() { c.rotation = r })
}

func (*cluster) Revoke(context.Context, api.Revocation) error {
	return errors.New("the fake has no revocations")
}

func (*cluster) Level(context.Context) (api.ClusterLevel, error) {
	return api.ClusterLevel{Level: authority.KeysLevel}, nil
}
