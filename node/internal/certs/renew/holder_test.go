package renew_test

import (
	"crypto"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/renew"
	"tidal/pki"
	"tidal/pki/certrules"
)

const (
	life     = 30 * 24 * time.Hour
	identity = "spiffe://prod/role/writer/app"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func newKey(t *testing.T) (crypto.Signer, []byte) {
	t.Helper()
	key := must(renew.KeyOrNew(filepath.Join(t.TempDir(), "key")))
	return key, must(x509.MarshalPKIXPublicKey(key.Public()))
}

// authority is a root with three issuers.
type authority struct {
	t       *testing.T
	root    *pki.RootKey
	issuers []pki.NodeIssuer
}

func newAuthority(t *testing.T, cluster string) *authority {
	t.Helper()
	dir := t.TempDir()
	must(pki.InitCA(t.Context(), dir, cluster, pki.Scope{}, time.Now()))
	a := &authority{t: t, root: must(pki.OpenRoot(dir, ""))}
	for _, node := range []string{"a", "b", "c"} {
		key, public := newKey(t)
		a.issuers = append(a.issuers, pki.NodeIssuer{Root: a.root.Certificate(), Cert: must(a.root.CertifyIssuer(t.Context(), node, public, time.Now())), Key: key})
	}
	return a
}

// record returns a signed record of cluster prod, which change may alter.
func (a *authority) record(number uint64, change func(*api.Trust)) api.SignedTrust {
	t := api.Trust{Cluster: "prod", Number: number, Life: int64(life / time.Second), Roots: [][]byte{a.root.Certificate().Raw}}
	for _, i := range a.issuers {
		t.Issuers = append(t.Issuers, i.Cert.Raw)
	}
	if change != nil {
		change(&t)
	}
	s := api.SignedTrust{Record: must(json.Marshal(t))}
	s.Signature = must(a.root.Sign(s.Message()))
	return s
}

func (a *authority) succession(next *authority) api.Succession {
	s := api.Succession{Old: a.root.Certificate().Raw, New: next.root.Certificate().Raw}
	s.Signature = must(a.root.Sign(s.Message()))
	return s
}

func (a *authority) key(issuer int) string { return certrules.KeyOf(a.issuers[issuer].Cert) }

func (a *authority) chain(issuer int, uri string, public []byte, at time.Time) []*x509.Certificate {
	i := a.issuers[issuer]
	return []*x509.Certificate{must(i.Issue(a.t.Context(), must(pki.ParseIdentity(uri)), nil, public, life, at)), i.Cert}
}

// serve starts a server with a node's certificate from an issuer, and returns its URL.
func (a *authority) serve(issuer int, h http.HandlerFunc) string {
	key, public := newKey(a.t)
	chain := a.chain(issuer, "spiffe://prod/node/x", public, time.Now())
	s := httptest.NewUnstartedServer(h)
	s.Config.ErrorLog = slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{chain[0].Raw, chain[1].Raw}, PrivateKey: key}}}
	s.StartTLS()
	a.t.Cleanup(s.Close)
	return s.URL
}

// offer starts an issuer that answers with a record, and with a certificate that it dates off by skew.
func (a *authority) offer(h *renew.Holder, issuer int, skew time.Duration, record api.SignedTrust, retired ...string) string {
	r := api.Renewal{Chain: string(certrules.EncodePEM(a.chain(issuer, identity, h.PublicKey(), time.Now().Add(skew))...)), Trust: record, Retired: retired}
	return a.serve(issuer, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(r) })
}

// holder is a renew.Holder with a clock that the test sets.
type holder struct {
	*renew.Holder

	t    *testing.T
	o    renew.Options
	skew time.Duration
}

// holder returns one with record 5, and a certificate of that age from issuer a.
func (a *authority) holder(age time.Duration) *holder {
	h := &holder{t: a.t}
	h.o = renew.Options{Dir: filepath.Join(a.t.TempDir(), "app"), Dial: (&net.Dialer{}).DialContext, Now: func() time.Time { return time.Now().Add(h.skew) }}
	first := must(renew.Adopt(h.o, identity, nil, must(renew.Verify(a.record(5, nil), "prod", a.root.Certificate().Equal))))
	if err := os.WriteFile(filepath.Join(h.o.Dir, certrules.CertFile), certrules.EncodePEM(a.chain(0, identity, first.PublicKey(), time.Now().Add(-age))...), 0o600); err != nil {
		a.t.Fatal(err)
	}
	h.Holder = must(renew.Open(h.o))
	return h
}

func (h *holder) renew(endpoints ...string) error {
	return h.Renew(h.t.Context(), renew.Sources{Endpoints: endpoints})
}

// want checks the issuer of the certificate and the record's number, in memory and in the folder.
func (h *holder) want(issuer string, number uint64) {
	h.t.Helper()
	for _, got := range []*renew.Holder{h.Holder, must(renew.Open(h.o))} {
		if certrules.KeyOf(got.Chain()[1]) != issuer || got.Record().Number != number {
			h.t.Errorf("has a certificate from node %s and record %d", got.Chain()[1].Subject.SerialNumber, got.Record().Number)
		}
	}
}

func TestCertificateIsRenewedFromHalfItsLifeOnAndAfterExpiry(t *testing.T) {
	a := newAuthority(t, "prod")
	for age, issuer := range map[time.Duration]int{0: 0, life * 39 / 100: 0, life / 2: 1, 2 * life: 1} {
		h := a.holder(0)
		h.skew = age
		if err := h.renew(a.offer(h.Holder, 1, age, a.record(5, nil))); err != nil {
			t.Errorf("at %s: %v", age, err)
		}
		h.want(a.key(issuer), 5)
	}
}

func TestRevokedIssuerThatNeverLearnsOfItIsPassedOver(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	_ = h.renew(a.offer(h.Holder, 0, 0, a.record(5, nil)), a.offer(h.Holder, 1, 0, a.record(5, nil), a.key(0)))
	h.want(a.key(1), 5)

	// With a signed record it stays out even while no other issuer answers.
	stolen := a.record(6, func(t *api.Trust) { t.Issuers, t.Revoked = t.Issuers[1:], []string{a.key(0)} })
	_ = h.renew(a.offer(h.Holder, 1, 0, stolen))
	h.skew = life * 3 / 4
	if err := h.renew(a.offer(h.Holder, 0, h.skew, a.record(5, nil), a.key(1), a.key(2))); err == nil || !strings.Contains(err.Error(), "not in the trust record") {
		t.Errorf("got %v", err)
	}
	h.want(a.key(1), 6)
}

func TestClientRefusesServersOfAStolenIssuerOnceTheRecordNamesIt(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	connect := func(issuer int) error {
		c, err := tls.Dial("tcp", strings.TrimPrefix(a.serve(issuer, http.NotFound), "https://"), h.TLS())
		if err == nil {
			_ = c.Close()
		}
		return err
	}
	if err := connect(0); err != nil {
		t.Fatal(err)
	}
	_ = h.renew(a.offer(h.Holder, 1, 0, a.record(6, func(t *api.Trust) { t.Issuers, t.Revoked = t.Issuers[1:], []string{a.key(0)} })))
	if stolen, other := connect(0), connect(1); !errors.Is(stolen, renew.ErrUntrusted) || other != nil {
		t.Errorf("the stolen issuer: %v; another: %v", stolen, other)
	}
}

func TestWrongClockNeverReplacesAWorkingCertificate(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	h.skew = life * 3 / 4
	if err := h.renew(a.offer(h.Holder, 1, h.skew+2*time.Hour, a.record(5, nil))); err == nil || !strings.Contains(err.Error(), "clocks") {
		t.Errorf("the issuer is ahead: %v", err)
	}
	h.want(a.key(0), 5)

	// The holder is far ahead, and an issuer itself.
	h.skew = 3 * life
	err := h.Renew(t.Context(), renew.Sources{
		Endpoints: []string{a.offer(h.Holder, 0, 0, a.record(5, nil)), a.offer(h.Holder, 1, 0, a.record(5, nil))}, Issuer: a.key(2),
		Sign: func(*renew.Record, *renew.Issuer, []byte) ([]*x509.Certificate, error) {
			return a.chain(2, identity, h.PublicKey(), h.o.Now()), nil
		},
	})
	if err == nil {
		t.Error("a holder that is ahead reports no problem")
	}
	h.want(a.key(0), 5)
}

func TestCertificateThatIsNotValidYetIsReplaced(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(-2 * time.Hour)
	if err := h.renew(a.offer(h.Holder, 1, 0, a.record(5, nil))); err != nil {
		t.Fatal(err)
	}
	h.want(a.key(1), 5)
}

func TestIssuerSignsForItselfOnlyUntilAnotherAnswers(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	h.skew = 2 * time.Hour // for a certificate that is not valid yet
	own := renew.Sources{Issuer: a.key(2), Retired: []string{a.key(0)}, Sign: func(*renew.Record, *renew.Issuer, []byte) ([]*x509.Certificate, error) {
		return a.chain(2, identity, h.PublicKey(), h.o.Now()), nil
	}}
	if err := h.Renew(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	h.want(a.key(2), 5)
	own.Endpoints = []string{a.offer(h.Holder, 1, 0, a.record(5, nil))}
	if err := h.Renew(t.Context(), own); err != nil {
		t.Fatal(err)
	}
	h.want(a.key(1), 5)
}

func TestOnlyANewerRecordFromTheClustersRootIsFollowed(t *testing.T) {
	a, stranger, staging := newAuthority(t, "prod"), newAuthority(t, "prod"), newAuthority(t, "staging")
	withStaging := func(t *api.Trust) { t.Roots = [][]byte{a.root.Certificate().Raw, staging.root.Certificate().Raw} }
	byIssuer := a.record(9, nil)
	sum := sha256.Sum256(byIssuer.Message())
	byIssuer.Signature = must(a.issuers[0].Key.Sign(nil, sum[:], crypto.SHA256))
	forged := stranger.succession(stranger)
	forged.Old = a.root.Certificate().Raw
	forged.Signature = must(stranger.root.Sign(forged.Message()))
	h := a.holder(0)
	_ = h.renew(a.offer(h.Holder, 0, 0, a.record(6, withStaging)))
	for name, record := range map[string]api.SignedTrust{
		"an older one":                  a.record(4, nil),
		"signed by an issuer":           byIssuer,
		"signed by an unknown root":     stranger.record(9, nil),
		"with a succession of its own":  stranger.record(9, func(t *api.Trust) { t.Successions = []api.Succession{stranger.succession(stranger)} }),
		"with a forged succession":      stranger.record(9, func(t *api.Trust) { t.Successions = []api.Succession{forged} }),
		"by another root of the bundle": staging.record(9, withStaging),
		"of another cluster":            a.record(9, func(t *api.Trust) { t.Cluster = "staging" }),
	} {
		_ = h.renew(a.offer(h.Holder, 0, 0, record))
		if h.Record().Number != 6 {
			t.Fatalf("has followed a record: %s", name)
		}
	}
}

func TestHolderCatchesUpWithTwoMissedRotations(t *testing.T) {
	first, second, third := newAuthority(t, "prod"), newAuthority(t, "prod"), newAuthority(t, "prod")
	h := first.holder(0)
	record := third.record(9, func(t *api.Trust) {
		t.Successions = []api.Succession{first.succession(second), second.succession(third)}
	})
	if err := h.renew(third.offer(h.Holder, 1, 0, record)); err != nil {
		t.Fatal(err)
	}
	h.want(third.key(1), 9)
	// The former root has no say any more.
	_ = h.renew(first.offer(h.Holder, 0, 0, first.record(10, nil)))
	h.want(third.key(1), 9)
}

func TestRenewalGoesOnInMemoryIfTheFolderCannotBeWritten(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	bundle := filepath.Join(h.o.Dir, certrules.BundleFile)
	if err := errors.Join(os.Remove(bundle), os.Mkdir(bundle, 0o700)); err != nil { // stops root too
		t.Fatal(err)
	}
	h.skew = 2 * life
	for _, endpoints := range [][]string{{a.offer(h.Holder, 1, h.skew, a.record(5, nil))}, nil} {
		if err := h.renew(endpoints...); !errors.Is(err, renew.ErrUnsaved) || !h.Valid() {
			t.Errorf("valid: %t; %v", h.Valid(), err)
		}
	}
}

func TestSecretIsSentOnlyToANodeUnderThePinnedRoot(t *testing.T) {
	a, stranger := newAuthority(t, "prod"), newAuthority(t, "prod")
	for name, record := range map[string]api.SignedTrust{"its own record": stranger.record(5, nil), "a copy of the real record": a.record(5, nil)} {
		var posts atomic.Int64
		endpoint := stranger.serve(0, func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet {
				posts.Add(1)
			}
			_ = json.NewEncoder(w).Encode(record)
		})
		token := renew.Token{Root: sha256.Sum256(a.root.Certificate().Raw), Identity: identity, Endpoints: []string{endpoint}}
		_, err := renew.Enrol(t.Context(), renew.Options{Dir: t.TempDir(), Dial: (&net.Dialer{}).DialContext, Now: time.Now}, token)
		if !errors.Is(err, renew.ErrUntrusted) || posts.Load() > 0 {
			t.Errorf("a stranger with %s: %d requests with the secret; %v", name, posts.Load(), err)
		}
	}
}

func TestEnrolKeepsOtherCredentialsInTheFolder(t *testing.T) {
	h := newAuthority(t, "prod").holder(0)
	key := must(os.ReadFile(filepath.Join(h.o.Dir, certrules.KeyFile)))
	token := renew.Token{Identity: "spiffe://prod/role/reader/other"}
	for range 2 { // an enrolment of another identity, and then plain files
		if _, err := renew.Enrol(t.Context(), h.o, token); api.CodeOf(err) != api.CodeConflict || string(must(os.ReadFile(filepath.Join(h.o.Dir, certrules.KeyFile)))) != string(key) {
			t.Errorf("got %v", err)
		}
		_ = os.Remove(filepath.Join(h.o.Dir, certrules.RenewalFile))
	}
}

func TestClientRefusesANodeUnderAnotherName(t *testing.T) {
	a := newAuthority(t, "prod")
	config := a.holder(0).TLS()
	config.ServerName = "other.example.com"
	c, err := tls.Dial("tcp", strings.TrimPrefix(a.serve(0, http.NotFound), "https://"), config)
	if err == nil {
		_ = c.Close()
	}
	if _, wrongName := errors.AsType[x509.HostnameError](err); !wrongName {
		t.Errorf("got %v", err)
	}
}

func TestCertificateOfAnotherKeyOrIdentityIsNotInstalled(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	h.skew = life * 3 / 4
	_, otherKey := newKey(t)
	for _, chain := range [][]*x509.Certificate{
		a.chain(1, identity, otherKey, h.o.Now()), a.chain(1, "spiffe://prod/role/reader/other", h.PublicKey(), h.o.Now()),
	} {
		r := api.Renewal{Chain: string(certrules.EncodePEM(chain...)), Trust: a.record(5, nil)}
		err := h.renew(a.serve(1, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(r) }))
		if err == nil || !strings.Contains(err.Error(), "another key or identity") {
			t.Fatalf("got %v", err)
		}
		h.want(a.key(0), 5)
	}
}

func TestStrangerSuppliesNoEndpointsAndNoRetirements(t *testing.T) {
	a, stranger := newAuthority(t, "prod"), newAuthority(t, "prod")
	h := a.holder(0)
	r := api.Renewal{Trust: a.record(5, nil), Retired: []string{a.key(0)}, Endpoints: []string{"https://127.0.0.1:1"}}
	err := h.renew(stranger.serve(0, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(r) }))
	if err != nil || len(h.Endpoints()) > 0 {
		t.Errorf("the holder has the endpoints %v, and the problem %v", h.Endpoints(), err)
	}
}

func TestOnlyItsOwnerCanReadAKey(t *testing.T) {
	path := filepath.Join(newAuthority(t, "prod").holder(0).o.Dir, certrules.KeyFile)
	if mode := must(os.Stat(path)).Mode(); mode != 0o600 {
		t.Errorf("the key has the mode %v", mode)
	}
}

func TestClientRefusesAnotherClientAsItsServer(t *testing.T) {
	a := newAuthority(t, "prod")
	_, public := newKey(t)
	verify := a.holder(0).TLS().VerifyConnection
	for uri, want := range map[string]error{"spiffe://prod/node/x": nil, "spiffe://prod/role/writer/other": renew.ErrUntrusted} {
		if err := verify(tls.ConnectionState{PeerCertificates: a.chain(0, uri, public, time.Now())}); !errors.Is(err, want) {
			t.Errorf("%s: got %v, want %v", uri, err, want)
		}
	}
}

// A crash during an enrolment can leave such a folder.
func TestCertificateInTheFolderIsIgnoredIfItIsForAnotherKey(t *testing.T) {
	a := newAuthority(t, "prod")
	h := a.holder(0)
	_, otherKey := newKey(t)
	must(0, os.WriteFile(filepath.Join(h.o.Dir, certrules.CertFile), certrules.EncodePEM(a.chain(0, identity, otherKey, time.Now())...), 0o600))
	if must(renew.Open(h.o)).Valid() {
		t.Error("the holder takes it for its own")
	}
}

func TestFolderForgetsAFormerMemberAndKeepsALoadBalancer(t *testing.T) {
	const former, balancer, successor = "https://127.0.0.1:1", "https://127.0.0.1:2", "https://127.0.0.1:3"
	a := newAuthority(t, "prod")
	h := a.holder(0)
	path := filepath.Join(h.o.Dir, certrules.RenewalFile)
	known := fmt.Sprintf(`{"endpoints":[%q,%q],"members":[%[1]q],`, former, balancer)
	if err := os.WriteFile(path, []byte(strings.Replace(string(must(os.ReadFile(path))), "{", known, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	r := api.Renewal{Trust: a.record(5, nil), Endpoints: []string{successor}}
	node := a.serve(0, func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(r) })
	err := must(renew.Open(h.o)).Renew(t.Context(), renew.Sources{Endpoints: []string{node}})
	if got := must(renew.Open(h.o)).Endpoints(); err != nil || !slices.Equal(got, []string{balancer, successor}) {
		t.Errorf("the folder has %v: %v", got, err)
	}
}
