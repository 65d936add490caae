package registry

import (
	"context"
	"crypto"
	"crypto/x509"
	"errors"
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
	"tidal/pki/certrules"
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

// maxBackoff is the longest pause of a node whose renewal fails, or that has no lease: its certificate may be the cause.
const maxBackoff = 10 * time.Second

// keeper renews the node's own certificate.
type keeper struct {
	*Service

	seen    string    // the state of the metadata at the last attempt
	last    time.Time // of that attempt
	backoff time.Duration
	logged  time.Time
}

func (k *keeper) step(ctx context.Context) {
	v := k.o.Metadata.View()
	h := k.holder.Load()
	if h == nil {
		if !v.Automatic() || !k.o.Leased() {
			return
		}
		var err error
		if h, err = k.convert(v); err != nil {
			k.report(ctx, fmt.Errorf("the folder for automatic certificates, tls.dir: %w", err))
			return
		}
		k.holder.Store(h)
	}
	names := certrules.NamesOf(k.o.Keys.Leaf())
	enrolledKey := ""
	if own := v.EnrolledNode(k.o.Node); own != nil {
		names = own.Names
		enrolledKey = own.Key
	}
	names = k.o.withHost(names)
	from := k.o.sources(ctx, k.issuer.Load(), names)
	from.Retired = retired(v, h.Record())
	from.Informed = k.o.Leased() && v.Automatic()
	if from.Informed && enrolledKey != "" {
		from.Names = names
	}
	if !k.due(fmt.Sprint(v.Trust.Number, from.Retired, enrolledKey, names, len(from.Added)), h, from.Informed) {
		return
	}
	from.Endpoints = append(addresses(v, v.Signers()), from.Endpoints...)
	if v.Automatic() {
		from.Trust = &v.Trust.Signed
	}
	if slices.Contains(from.Retired, from.Issuer) {
		from.Issuer = ""
	}
	renewal := h.Renew
	if enrolledKey != certrules.Fingerprint(h.PublicKey()) && enrolledKey == nextKeyOf(h) {
		renewal = h.Rekey
	}
	err := renewal(ctx, from)
	if ctx.Err() == nil {
		k.report(ctx, errors.Join(k.noteUnsaved(ctx, err), k.install(ctx, h, from.Added)))
	}
}

// nextKeyOf returns the fingerprint of a holder's next key, or "none".
func nextKeyOf(h *renew.Holder) string {
	if h.HasNextKey() {
		if public, err := h.NextKey(); err == nil {
			return certrules.Fingerprint(public)
		}
	}
	return "none"
}

// noteUnsaved records whether the certificate is only in memory. It returns any other error of a renewal.
func (k *keeper) noteUnsaved(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, renew.ErrUnsaved):
		if before := k.unsaved.Swap(new(err.Error())); *before == "" {
			k.o.Log.WarnContext(ctx, "the certificate is only in memory", "error", err)
		}
		return nil
	case err == nil:
		k.unsaved.Store(new(""))
	}
	return err
}

// due reports whether it is time for an attempt, and records it.
func (k *keeper) due(state string, h *renew.Holder, informed bool) bool {
	pause := h.Interval()
	if !informed || *k.problem.Load() != "" {
		pause = min(pause, k.backoff)
	} else {
		k.backoff = 0
	}
	if state == k.seen && time.Since(k.last) < pause-tick/2 {
		return false
	}
	k.seen = state
	k.last = time.Now()
	k.backoff = min(k.backoff+tick, maxBackoff)
	return true
}

// convert fills the folder of a node that has used files. It keeps the node's key, so that revoking that key also ends
// the certificate in the files. A key that all nodes share is not kept.
func (k *keeper) convert(v *meta.View) (*renew.Holder, error) {
	if renew.Enrolled(k.o.Folder.Dir) {
		return k.o.open()
	}
	r, err := renew.Verify(v.Trust.Signed, k.o.Cluster, renew.Among(k.o.Keys.Roots()))
	if err != nil {
		return nil, err
	}
	pair, err := k.o.Keys.NodeTLS("").GetClientCertificate(nil)
	if err != nil {
		return nil, err
	}
	key, _ := pair.PrivateKey.(crypto.Signer)
	for _, u := range pair.Leaf.URIs {
		if id, err := pki.ParseIdentity(u.String()); err == nil && id.Node == pki.AnyNode {
			key = nil
		}
	}
	return renew.Adopt(k.o.Folder, k.o.identity().String(), key, r)
}

// install takes the holder's certificate and roots into use.
func (k *keeper) install(ctx context.Context, h *renew.Holder, added []*x509.Certificate) error {
	if h.Chain() == nil {
		return nil
	}
	changed, err := k.o.Keys.Hold(k.o.held(h, added), time.Now())
	if changed {
		k.o.Reload(ctx)
	}
	return err
}

// report records the result of an attempt. It logs a failure from the second attempt on, and then hourly: the first one
// may only have been ahead of the other nodes.
func (k *keeper) report(ctx context.Context, err error) {
	if err == nil {
		k.problem.Store(new(""))
		if !k.logged.IsZero() {
			k.logged = time.Time{}
			k.o.Log.InfoContext(ctx, "the certificate renews again")
		}
		return
	}
	if before := k.problem.Swap(new(err.Error())); *before != "" && time.Since(k.logged) >= time.Hour {
		k.logged = time.Now()
		k.o.Log.WarnContext(ctx, "the certificate cannot be renewed", "error", err, "not_after", k.o.Keys.Leaf().NotAfter)
	}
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
