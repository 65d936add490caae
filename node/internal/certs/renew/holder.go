package renew

import (
	"bytes"
	"context"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/pki/certrules"
)

// Options connect a Holder to its environment.
type Options struct {
	Dir  string
	Host string // of a node: the name that its certificate must cover
	Self string // of a node: its own address, which it does not ask
	Dial func(ctx context.Context, network, address string) (net.Conn, error)
	Now  func() time.Time
}

// Holder owns the certificate in one folder. It is safe for concurrent use, also by several processes.
type Holder struct {
	o          Options
	current    atomic.Pointer[holding]
	generation atomic.Uint64
	checked    atomic.Pointer[time.Time]
	doubted    atomic.Bool

	renewing chan struct{} // capacity 1: held by Renew, and guards unsaved
	unsaved  bool          // current is newer than the folder, which could not be written
}

// Open reads a folder that Enrol or Adopt has filled. It accepts an expired certificate.
func Open(o Options) (*Holder, error) {
	held, err := load(o.Dir)
	if err != nil {
		return nil, err
	}
	return newHolder(o, held), nil
}

func newHolder(o Options, held *holding) *Holder {
	h := &Holder{o: o, renewing: make(chan struct{}, 1)}
	h.current.Store(held)
	h.checked.Store(&time.Time{})
	return h
}

// Adopt fills a folder for a key that needs no token. With a nil key it creates one. Renew gets the first certificate.
func Adopt(o Options, identity string, key crypto.Signer, r *Record) (*Holder, error) {
	path := filepath.Join(o.Dir, certrules.KeyFile)
	var err error
	if key == nil {
		_, err = KeyOrNew(path)
	} else if _, err = os.Stat(path); err != nil {
		err = writeKey(path, key)
	}
	if err != nil {
		return nil, err
	}
	if err = (&holding{state: state{Identity: identity}, record: r}).save(o.Dir); err != nil {
		return nil, err
	}
	return Open(o)
}

// Identity returns the URI in the holder's certificates.
func (h *Holder) Identity() string { return h.current.Load().Identity }

// PublicKey returns the holder's key in DER.
func (h *Holder) PublicKey() []byte { return h.current.Load().public }

// Record returns the newest trust record that the holder has seen.
func (h *Holder) Record() *Record { return h.current.Load().record }

// Chain returns the certificate and its issuer, or nil.
func (h *Holder) Chain() []*x509.Certificate { return h.current.Load().chain }

// Endpoints returns the addresses from the token and from later answers.
func (h *Holder) Endpoints() []string {
	held := h.current.Load()
	return distinct(2*MaxEndpoints, held.Endpoints, held.Members)
}

// Generation returns a counter that rises when the certificate or the roots change.
func (h *Holder) Generation() uint64 { return h.generation.Load() }

// Interval returns the time between two calls of Renew.
func (h *Holder) Interval() time.Duration {
	held := h.current.Load()
	if held.chain == nil {
		return api.RenewalInterval(0)
	}
	return api.RenewalInterval(min(lifetime(held.chain[0]), held.record.Life))
}

// Valid reports whether the holder has a certificate that has not expired.
func (h *Holder) Valid() bool {
	chain := h.Chain()
	return chain != nil && h.o.Now().Before(chain[0].NotAfter)
}

// Doubt records that a handshake has failed, which a new trust record may explain.
func (h *Holder) Doubt() { h.doubted.Store(true) }

// outdated reports whether a connection should wait for a check.
func (h *Holder) outdated() bool {
	since := h.o.Now().Sub(*h.checked.Load()).Abs()
	return since >= 2*h.Interval() || (since >= time.Second && (h.doubted.Load() || !h.Valid()))
}

// Refresh is Renew for a client that is about to connect. It does nothing if the last check is recent.
func (h *Holder) Refresh(ctx context.Context, s Sources) error {
	if !h.outdated() {
		return nil
	}
	return h.exclusively(ctx, func() error {
		if !h.outdated() { // another connection was first
			return nil
		}
		return h.update(ctx, s)
	})
}

// Sources holds the inputs of Renew besides the folder.
type Sources struct {
	Endpoints []string

	// The other fields are for nodes.

	Trust   *api.SignedTrust // from the metadata; it may be nil
	Retired []string         // from the metadata
	Names   []string         // that the certificate should have; nil: any
	// Added holds the roots that an operator has put on the machine. They may sign a record too.
	Added []*x509.Certificate
	// Informed means that the metadata is up to date, so the endpoints are asked only for a new certificate.
	Informed bool
	// Issuer is the fingerprint of the node's issuer key, or "". Sign signs a key of the holder with it.
	Issuer string
	Sign   func(r *Record, own *Issuer, public []byte) ([]*x509.Certificate, error)
}

// Renew takes the newest trust record that it can get, and replaces the certificate if there is a better one. It
// returns an error if the certificate needs replacing and stays, or if the folder cannot be written. In that case the
// new certificate is still used by TLS.
func (h *Holder) Renew(ctx context.Context, s Sources) error {
	return h.exclusively(ctx, func() error { return h.update(ctx, s) })
}

func (h *Holder) exclusively(ctx context.Context, f func() error) error {
	select {
	case h.renewing <- struct{}{}:
		defer func() { <-h.renewing }()
		return f()
	case <-ctx.Done():
		return ctx.Err()
	}
}

func (h *Holder) update(ctx context.Context, s Sources) error {
	next := *h.current.Load()
	// Another process may have renewed, or enrolled a new key.
	if stored, err := load(h.o.Dir); err == nil && (!bytes.Equal(stored.public, next.public) || (!h.unsaved && stored.record.Number >= next.record.Number)) {
		next = *stored
	}
	renewErr := h.o.renew(ctx, &next, s)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	saveErr := h.commit(&next)
	if renewErr != nil {
		return renewErr
	}
	return saveErr
}

// ErrUnsaved is wrapped by the error of a renewal that has succeeded only in memory.
var ErrUnsaved = errors.New("the certificate cannot be stored")

// Unanswered reports whether the last renewal has reached no node. That is no error while the certificate is good.
func (h *Holder) Unanswered() bool { return h.current.Load().unanswered }

// commit takes a holding into use, also if it cannot be stored.
func (h *Holder) commit(next *holding) error {
	saveErr := next.save(h.o.Dir)
	h.unsaved = saveErr != nil
	was := h.current.Swap(next)
	if !slices.EqualFunc(was.chain, next.chain, (*x509.Certificate).Equal) || !slices.EqualFunc(was.record.Roots, next.record.Roots, (*x509.Certificate).Equal) {
		h.generation.Add(1)
	}
	h.checked.Store(new(h.o.Now()))
	h.doubted.Store(false)
	if saveErr != nil {
		return fmt.Errorf("%w: %w", ErrUnsaved, saveErr)
	}
	return nil
}

// renew updates held, which is not shared yet.
func (o *Options) renew(ctx context.Context, held *holding, s Sources) error {
	if s.Trust != nil {
		held.follow(*s.Trust, s.Added)
	}
	j := judge{record: held.record, identity: held.Identity, public: held.public, host: o.Host, names: s.Names, retired: slices.Clone(s.Retired), own: s.Issuer, now: o.Now()}
	fine := j.grade(held.chain) == good
	if fine && s.Informed {
		return nil
	}
	others := slices.DeleteFunc(distinct(2*MaxEndpoints, s.Endpoints, held.Endpoints, held.Members), func(e string) bool { return e == o.Self })
	answers := o.askAll(ctx, others, keyPath(held.public), func(a *answer) bool {
		return fine && bytes.Equal(a.Trust.Record, held.record.Signed.Record) && !slices.Contains(a.Retired, certrules.KeyOf(held.chain[1]))
	})
	j.now = o.Now()
	held.unanswered = len(offersOf(answers)) == 0
	j.retired = append(j.retired, held.learn(answers, s.Added, j.now)...)
	j.record = held.record
	if slices.ContainsFunc(offersOf(answers), j.lacksHost) {
		answers = append(o.askForHost(ctx, others, held), answers...)
	}
	offers := offersOf(answers)
	held.chain = j.best(held.chain, offers)
	if own := held.record.Issuer(s.Issuer); own != nil && j.grade(held.chain) < selfSigned && !j.outvoted(offers) {
		chain, err := s.Sign(held.record, own, held.public)
		if err != nil {
			return fmt.Errorf("sign with this node's issuer: %w", err)
		}
		held.chain = j.best(held.chain, [][]*x509.Certificate{chain})
	}
	if j.grade(held.chain) < selfSigned {
		return j.explain(answers)
	}
	return refusal(answers)
}

// askForHost asks for a certificate that also covers the node's host. The node's key vouches for that host, so that a
// cluster whose addresses have all changed needs no quorum to start.
func (o *Options) askForHost(ctx context.Context, endpoints []string, held *holding) []answer {
	statement, err := StatesHost.sign(held.key, o.Host)
	if err != nil {
		return []answer{{err: err}}
	}
	return o.askAll(ctx, endpoints, keyPath(held.public)+"?host="+base64.RawURLEncoding.EncodeToString(statement), func(*answer) bool { return true })
}

// refusal returns the error of a key that all answering nodes refuse, although its certificate is not due.
func refusal(answers []answer) error {
	if slices.ContainsFunc(answers, func(a answer) bool { return a.err == nil }) {
		return nil
	}
	if i := slices.IndexFunc(answers, func(a answer) bool { return api.CodeOf(a.err) == api.CodeForbidden }); i >= 0 {
		return answers[i].err
	}
	return nil
}

// follow takes a trust record that is newer and that a trusted root has signed. It ignores any other.
func (h *holding) follow(s api.SignedTrust, added []*x509.Certificate) {
	if bytes.Equal(s.Record, h.record.Signed.Record) {
		return
	}
	if r, err := Verify(s, h.record.Cluster, Among(slices.Concat(h.record.Roots, h.record.Newer(added)))); err == nil && r.Number > h.record.Number {
		h.record = r
	}
}

// learn takes the newest record from the answers, and returns the issuers that any of them calls retired. What is not
// signed counts only from a server that is a node under that record.
func (h *holding) learn(answers []answer, added []*x509.Certificate, now time.Time) (retired []string) {
	for _, a := range answers {
		if a.err == nil {
			h.follow(a.Trust, added)
		}
	}
	var members []string
	for _, a := range answers {
		if a.err == nil && h.record.verifyNode(a.server, "", now) == nil {
			retired = append(retired, a.Retired...)
			members = append(members, a.Endpoints...)
		}
	}
	if len(members) > 0 {
		// A token's address that was never a member's is that of a load balancer.
		h.Endpoints = slices.DeleteFunc(slices.Clone(h.Endpoints), func(e string) bool { return slices.Contains(h.Members, e) && !slices.Contains(members, e) })
		h.Members = distinct(MaxEndpoints, members)
	}
	return retired
}

// Relay gets the certificate of another holder from the issuers, for a node that cannot sign.
func (h *Holder) Relay(ctx context.Context, issuers []string, identity string, public []byte, retired []string) ([]*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, relayTimeout)
	defer cancel()
	answers := h.o.askAll(ctx, distinct(MaxEndpoints, issuers), keyPath(public)+"?relay=false", func(*answer) bool { return true })
	j := judge{record: h.Record(), identity: identity, public: public, retired: retired, now: h.o.Now()}
	if chain := j.best(nil, offersOf(answers)); j.grade(chain) >= due {
		return chain, nil
	}
	return nil, j.explain(answers)
}

// TLS returns a client's configuration. Each handshake uses the current certificate and trust record. A host name must
// be in the server's certificate; at an IP address any node of the cluster is accepted.
func (h *Holder) TLS() *tls.Config {
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"http/1.1"},
		InsecureSkipVerify: true, //nolint:gosec // RootCAs cannot change, so VerifyConnection verifies
		VerifyConnection: func(cs tls.ConnectionState) error {
			if err := h.Record().verifyNode(cs.PeerCertificates, cs.ServerName, h.o.Now()); err != nil {
				return &tls.CertificateVerificationError{UnverifiedCertificates: cs.PeerCertificates, Err: err}
			}
			return nil
		},
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			held := h.current.Load()
			pair := &tls.Certificate{PrivateKey: held.key}
			for _, c := range held.chain {
				pair.Certificate = append(pair.Certificate, c.Raw)
			}
			return pair, nil
		},
	}
}

// A node replaces its key in three steps: it stores the next key, enrols it, and switches once it has its certificate.

func (h *Holder) nextKeyPath() string { return filepath.Join(h.o.Dir, nextKeyFile) }

// NextKey returns the public half of the holder's next key in DER, and creates that key if necessary.
func (h *Holder) NextKey() ([]byte, error) {
	key, err := KeyOrNew(h.nextKeyPath())
	if err != nil {
		return nil, err
	}
	return x509.MarshalPKIXPublicKey(key.Public())
}

// HasNextKey reports whether the folder has a next key.
func (h *Holder) HasNextKey() bool { return exists(h.nextKeyPath()) }

// DropNextKey deletes the next key.
func (h *Holder) DropNextKey() error { return remove(h.nextKeyPath()) }

// Rekey gets a certificate for the next key, and then puts that key in the place of the holder's.
func (h *Holder) Rekey(ctx context.Context, s Sources) error {
	return h.exclusively(ctx, func() error {
		key, err := ReadKey(h.nextKeyPath())
		if err != nil {
			return err
		}
		next := *h.current.Load()
		next.chain = nil
		if err = next.setKey(key); err != nil {
			return err
		}
		if err = h.o.renew(ctx, &next, s); err != nil {
			return err
		}
		if err = writeKey(filepath.Join(h.o.Dir, certrules.KeyFile), key); err != nil {
			return err
		}
		if err = h.commit(&next); err != nil {
			return err
		}
		return h.DropNextKey()
	})
}
