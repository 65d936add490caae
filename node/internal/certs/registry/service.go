package registry

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/pki"
)

// tick is the interval at which the service looks at the metadata.
const tick = time.Second

// Metadata is the node's access to the cluster's metadata. Its errors are *api.Error.
type Metadata interface {
	View() *meta.View
	Fresh(ctx context.Context) error
	Propose(ctx context.Context, cmd *wire.MetaCommand) error
	MemberState(node string) meta.MemberState
}

// Options configure a Service.
type Options struct {
	Setup

	Keys       *pki.Keypair // nil in a plaintext cluster
	Metadata   Metadata
	Leased     func() bool           // whether the node has its lease, and so a current view
	Reload     func(context.Context) // takes changed files into use
	Handshakes func(time.Time) []api.Handshake
	// Connections counts the open connections by their certificates.
	Connections func() []api.CertConns
	// Spread returns once the other members act on the committed changes, or have not answered in time.
	Spread func(context.Context)
	Log    *slog.Logger
}

// Service implements server.Registry and server.Issuer. It is safe for concurrent use.
type Service struct {
	o       Options
	holder  atomic.Pointer[renew.Holder] // nil while the node has no automatic certificate
	problem atomic.Pointer[string]       // of the last renewal
	unsaved atomic.Pointer[string]       // why the certificate is only in memory

	issuer      atomic.Pointer[issuerKey] // nil unless the node has one
	issuerFile  chan struct{}             // capacity 1: held while that key is created or deleted
	relays      chan struct{}             // one slot for each relayed request
	strangeRead atomic.Int64              // Unix time in ns of the last quorum read for an unknown token

	mu     sync.Mutex
	chains map[string]cachedChain // by the id of the registry's entry
}

// New returns a service. It reads the node's folder, whose problems Status reports.
func New(o Options) *Service {
	s := &Service{o: o, issuerFile: make(chan struct{}, 1), relays: make(chan struct{}, maxRelays), chains: map[string]cachedChain{}}
	s.problem.Store(new(""))
	s.unsaved.Store(new(""))
	if o.Keys == nil {
		return s
	}
	key, err := o.readIssuer()
	if err != nil {
		o.Log.Error("the issuer key cannot be read: this node signs nothing", "error", err)
	}
	s.issuer.Store(key)
	if renew.Enrolled(o.Folder.Dir) {
		h, err := o.open()
		s.holder.Store(h)
		if err != nil {
			s.problem.Store(new(err.Error()))
		}
	}
	return s
}

// Run renews the node's certificate and keeps the registry in order until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	if s.o.Keys == nil {
		return nil
	}
	// Two loops, so that a write that waits for a quorum never delays a renewal.
	var g errgroup.Group
	for _, step := range []func(context.Context){(&keeper{Service: s}).step, (&upkeep{Service: s}).step} {
		g.Go(func() error {
			t := time.NewTicker(tick)
			defer t.Stop()
			for {
				step(ctx)
				select {
				case <-t.C:
				case <-ctx.Done():
					return nil
				}
			}
		})
	}
	return g.Wait()
}

// Status describes the node's automatic certificate, or returns nil if the node and the cluster use files.
func (s *Service) Status() *api.RenewalStatus {
	h := s.holder.Load()
	v := s.o.Metadata.View()
	if s.o.Keys == nil || (h == nil && !v.Automatic()) {
		return nil
	}
	out := &api.RenewalStatus{Problem: *s.problem.Load(), Unsaved: *s.unsaved.Load(), Issuers: len(v.ReachableSigners())}
	if h == nil {
		return out
	}
	r := h.Record()
	chain := s.o.Keys.Chain()
	out.Trust = r.Number
	out.Issuer = s.ownIssuer(v, r) != nil
	if i := r.IssuerOf(chain); i != nil {
		out.IssuedBy = i.Node
		out.Root = pki.Fingerprint(i.Root)
		out.Next = renew.DueAt(chain[0]).UTC().Truncate(time.Second)
	}
	return out
}

// ownIssuer returns this node's issuer in the record, or nil unless it may sign.
func (s *Service) ownIssuer(v *meta.View, r *renew.Record) *renew.Issuer {
	key := s.issuer.Load()
	if key == nil || slices.Contains(retired(v, r), key.fingerprint) {
		return nil
	}
	return r.Issuer(key.fingerprint)
}

// retired returns the keys of the record's issuers that the metadata has withdrawn.
func retired(v *meta.View, r *renew.Record) (keys []string) {
	for _, i := range r.Issuers {
		withdrawn := func(known wire.Issuer) bool { return known.Key == i.Key && v.Withdrawn(known) }
		if v.KeyRevoked(i.Key) || v.SerialRevoked(pki.Serial(i.Cert)) || slices.ContainsFunc(v.Trust.Issuers, withdrawn) {
			keys = append(keys, i.Key)
		}
	}
	return keys
}

// addresses returns those of some members, the live ones first.
func addresses(v *meta.View, nodes []string) []string {
	var live, down []string
	for _, node := range nodes {
		if m, _ := v.Member(node); v.Live(node) {
			live = append(live, m.Address)
		} else {
			down = append(down, m.Address)
		}
	}
	return append(live, down...)
}

// endpoints returns the addresses at which holders renew, the issuers first.
func endpoints(v *meta.View, without string) []string {
	signers := slices.DeleteFunc(v.Signers(), func(node string) bool { return node == without })
	others := slices.DeleteFunc(v.Staying(), func(node string) bool { return node == without || slices.Contains(signers, node) })
	all := append(addresses(v, signers), addresses(v, others)...)
	return all[:min(len(all), renew.MaxEndpoints)]
}

func (s *Service) propose(ctx context.Context, c wire.RegistryCommand) error {
	c.Now = unix(s.o.Folder.Now())
	return s.o.Metadata.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaRegistry, Registry: c})
}

func (s *Service) proposeKeys(ctx context.Context, c wire.KeysCommand) error {
	c.Now = unix(s.o.Folder.Now())
	return s.o.Metadata.Propose(ctx, &wire.MetaCommand{Kind: wire.MetaKeys, Keys: c})
}

func unix(t time.Time) uint64 { return uint64(max(t.Unix(), 0)) }

// timeOf is the inverse of unix, except that 0 is the zero time.
func timeOf(seconds uint64) time.Time {
	if seconds == 0 {
		return time.Time{}
	}
	return time.Unix(int64(seconds), 0).UTC()
}

// automatic returns the node's holder, or the reason why it has none.
func (s *Service) automatic() (*renew.Holder, error) {
	switch h := s.holder.Load(); {
	case h != nil:
		return h, nil
	case s.o.Keys == nil:
		return nil, errPlaintext()
	case s.o.Metadata.View().Automatic():
		return nil, s.notReady("has no automatic certificate yet")
	}
	return nil, &api.Error{Code: api.CodeConflict, Message: "the certificates of this cluster are not automatic", Hint: "`tidal certs auto on --dir DIR` makes them so"}
}

func errPlaintext() error {
	return apierr.Conflict("this is a plaintext cluster: it has no certificates")
}

func (s *Service) notReady(format string, args ...any) error {
	return &api.Error{Code: api.CodeNotReady, Message: "node " + s.o.Node + " " + fmt.Sprintf(format, args...), RetryAfter: time.Second}
}

// meters collects the metrics of automatic certificates, if the cluster has them.
type meters struct {
	service                   *Service
	issuers, failing, unsaved *prometheus.Desc
}

// Collector returns the metrics of the service.
func (s *Service) Collector() prometheus.Collector {
	return &meters{
		service: s,
		issuers: prometheus.NewDesc("tidal_cert_issuers", "Members that may sign automatic certificates.", nil, nil),
		failing: prometheus.NewDesc("tidal_cert_renewal_failing", "1 if the last renewal of the node's automatic certificate has failed.", nil, nil),
		unsaved: prometheus.NewDesc("tidal_cert_unsaved", "1 if the node's automatic certificate is only in memory.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *meters) Describe(out chan<- *prometheus.Desc) {
	out <- m.issuers
	out <- m.failing
	out <- m.unsaved
}

// Collect implements prometheus.Collector.
func (m *meters) Collect(out chan<- prometheus.Metric) {
	status := m.service.Status()
	if status == nil {
		return
	}
	out <- prometheus.MustNewConstMetric(m.issuers, prometheus.GaugeValue, float64(status.Issuers))
	out <- prometheus.MustNewConstMetric(m.failing, prometheus.GaugeValue, float64(min(len(status.Problem), 1)))
	out <- prometheus.MustNewConstMetric(m.unsaved, prometheus.GaugeValue, float64(min(len(status.Unsaved), 1)))
}
