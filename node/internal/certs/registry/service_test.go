package registry_test

import (
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"errors"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/certs/registry"
	"tidal/node/internal/certs/renew"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/pki"
	"tidal/pki/certrules"
)

const (
	day  = 24 * time.Hour
	life = 30 * day
	self = "https://localhost:1"
)

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// metadata is the real state machine without raft.
type metadata struct {
	mu                sync.Mutex
	state             *meta.State
	reads, writes     int
	readErr, writeErr error
}

func (m *metadata) View() *meta.View {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.View()
}

func (m *metadata) Fresh(context.Context) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.reads++
	return m.readErr
}

func (m *metadata) Propose(_ context.Context, c *wire.MetaCommand) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.writes++
	if m.writeErr != nil {
		return m.writeErr
	}
	r, err := m.state.Apply(1, wire.AppendMetaCommand(nil, c))
	return errors.Join(err, r.Answer.Err())
}

func (*metadata) MemberState(string) meta.MemberState { return meta.MemberState{Leads: true} }

// fixture is a cluster of one node, which is an issuer.
type fixture struct {
	*registry.Service

	t     *testing.T
	meta  *metadata
	root  *pki.RootKey
	dir   string
	setup registry.Setup

	mu    sync.Mutex
	ahead time.Duration
	seen  []api.Handshake
}

// newFixture returns a node with certificates in files, which has not started.
func newFixture(t *testing.T) *fixture {
	t.Helper()
	f := &fixture{t: t, dir: t.TempDir()}
	must(pki.Gen(t.Context(), f.dir, pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}}}, time.Now()))
	f.root = must(pki.OpenRoot(f.dir, ""))
	f.setup = registry.Setup{
		Node: "a", Cluster: "prod", Files: pki.NodeFiles(f.dir, "a"), Folder: renew.Options{Dir: filepath.Join(f.dir, "tls"), Self: self, Now: f.now},
	}
	return f
}

// withFixture runs a test in a bubble, once the node has its automatic certificate with all its names.
func withFixture(t *testing.T, test func(*fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		keys := f.start()
		if err := f.PublishTrust(t.Context(), f.record(5)); err != nil {
			t.Fatal(err)
		}
		f.pass(3 * time.Second)
		if s := f.Status(); s.IssuedBy != "a" || !s.Issuer || s.Problem != "" || keys.Leaf().VerifyHostname("::1") != nil {
			t.Fatalf("%+v", s)
		}
		test(f)
	})
}

// found gives the node the metadata of a new cluster.
func (f *fixture) found() {
	state := must(meta.Load(func(func(_, _ []byte) bool) {}))
	must(state.Genesis(wire.Formation{ClusterID: api.ClusterID{1}, Level: wire.Level3, Members: []wire.Founder{{Node: "a", Disk: api.DiskID{1}, Address: self}}}))
	f.meta.mu.Lock()
	f.meta.state = state
	f.meta.mu.Unlock()
	f.propose(wire.MetaCommand{Kind: wire.MetaGrantLease, Lease: wire.Lease{Disk: api.DiskID{1}, Incarnation: api.Incarnation{Node: "a", Start: 1}, Address: self, Levels: wire.Levels()}})
}

// start founds the cluster, and runs the node's service until the test ends.
func (f *fixture) start() *pki.Keypair {
	f.meta = &metadata{}
	f.found()
	keys := must(f.setup.Load(f.t.Context()))
	f.Service = registry.New(registry.Options{
		Setup: f.setup, Keys: keys, Metadata: f.meta, Leased: func() bool { return true }, Log: slog.New(slog.DiscardHandler),
		Reload: func(context.Context) { _, _ = keys.Reload(time.Now()) }, Handshakes: f.handshakes,
		Connections: func() []api.CertConns { return nil }, Spread: func(context.Context) {},
	})
	go func() { _ = f.Run(f.t.Context()) }()
	return keys
}

func (f *fixture) now() time.Time {
	f.mu.Lock()
	defer f.mu.Unlock()
	return time.Now().Add(f.ahead)
}

func (f *fixture) handshakes(time.Time) []api.Handshake {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.seen
}

// jump sets the service's clock ahead, which is cheaper than letting a year of ticks pass.
func (f *fixture) jump(d time.Duration, seen ...api.Handshake) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.ahead, f.seen = f.ahead+d, seen
}

func (f *fixture) pass(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}

func (f *fixture) propose(c wire.MetaCommand) {
	if err := f.meta.Propose(f.t.Context(), &c); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) record(number uint64) api.SignedTrust {
	issuer := must(f.root.CertifyIssuer(f.t.Context(), "a", must(f.IssuerKey(f.t.Context())).PublicKey, time.Now()))
	t := api.Trust{Cluster: "prod", Number: number, Life: int64(life / time.Second), Roots: [][]byte{f.root.Certificate().Raw}, Issuers: [][]byte{issuer.Raw}}
	s := api.SignedTrust{Record: must(json.Marshal(t))}
	s.Signature = must(f.root.Sign(s.Message()))
	return s
}

func (f *fixture) newKey() []byte {
	return must(x509.MarshalPKIXPublicKey(must(renew.KeyOrNew(filepath.Join(f.t.TempDir(), "key"))).Public()))
}

// enrol returns the fingerprint of a new client's key.
func (f *fixture) enrol(name string) string {
	public := f.newKey()
	if err := f.RestoreKey(f.t.Context(), api.Enrolment{Identity: "spiffe://prod/role/writer/" + name, PublicKey: public}); err != nil {
		f.t.Fatal(err)
	}
	return certrules.Fingerprint(public)
}

func (f *fixture) certificate(key string) (string, error) {
	r, err := f.Certificate(f.t.Context(), key, true, nil)
	if err == nil && r.Bundle != string(must(os.ReadFile(filepath.Join(f.dir, "bundle.crt")))) {
		f.t.Errorf("the bundle is %q", r.Bundle)
	}
	return r.Chain, err
}

func TestRequestsCauseOneSignatureForEachTenthOfALifetime(t *testing.T) {
	withFixture(t, func(f *fixture) {
		key := f.enrol("app")
		first := must(f.certificate(key))
		f.jump(life/10 - time.Minute)
		if must(f.certificate(key)) != first {
			f.t.Error("signed again too early")
		}
		f.jump(time.Minute)
		if must(f.certificate(key)) == first {
			f.t.Error("not signed again")
		}
	})
}

func TestStrangerGetsNoCertificateNoWriteAndFewQuorumReads(t *testing.T) {
	withFixture(t, func(f *fixture) {
		key := f.enrol("app")
		open := must(f.CreateToken(f.t.Context(), api.TokenOrder{Identity: "spiffe://prod/role/reader/r"}))
		reads, writes := f.meta.reads, f.meta.writes
		secret := must(renew.ParseToken(open.Token)).Secret
		for _, other := range []string{certrules.Fingerprint(f.newKey()), renew.TokenID(secret[:]), ""} {
			if chain, err := f.certificate(other); api.CodeOf(err) != api.CodeNotFound {
				f.t.Errorf("key %q: %v %s", other, err, chain)
			}
		}
		public := f.meta.View().EnrolledKey(key).PublicKey // the id of its entry is the hash of this
		for i := range 50 {
			if err := f.Redeem(f.t.Context(), api.Redemption{Secret: public}); api.CodeOf(err) != []api.Code{api.CodeForbidden, api.CodeTooMany}[min(i, 1)] {
				f.t.Fatalf("attempt %d: %v", i, err)
			}
		}
		if f.meta.reads != reads+1 || f.meta.writes != writes {
			f.t.Errorf("%d reads, %d writes", f.meta.reads-reads, f.meta.writes-writes)
		}
	})
}

func TestClientIsNotRenewedAfterAYearWithoutAHandshake(t *testing.T) {
	withFixture(t, func(f *fixture) {
		idle, active := f.enrol("idle"), f.enrol("active")
		f.jump(200*day, api.Handshake{Key: active, Last: f.now().Add(200 * day)})
		f.pass(2 * time.Minute)
		f.jump(200 * day)
		_, idleErr := f.certificate(idle)
		if _, err := f.certificate(active); err != nil || api.CodeOf(idleErr) != api.CodeForbidden {
			f.t.Errorf("the active client: %v; the idle one: %v", err, idleErr)
		}
	})
}

// A stolen node can propose any command.
func TestChangedMetadataMakesNoAdminAndNoTrustRecord(t *testing.T) {
	withFixture(t, func(f *fixture) {
		public := f.newKey()
		key := certrules.Fingerprint(public)
		admin := wire.Enrolment{ID: key, Identity: "spiffe://prod/role/admin/thief", PublicKey: public, Key: key, Used: uint64(time.Now().Unix())}
		f.propose(wire.MetaCommand{Kind: wire.MetaRegistry, Registry: wire.RegistryCommand{Action: wire.RegistryRestore, Entry: admin}})
		if _, err := f.certificate(key); err == nil || !strings.Contains(err.Error(), "may not sign") {
			f.t.Errorf("an admin: %v", err)
		}

		forged := f.meta.View().Trust
		forged.Number, forged.Signed = math.MaxUint64, f.record(math.MaxUint64)
		forged.Signed.Signature[10]++
		f.propose(wire.MetaCommand{Kind: wire.MetaRegistry, Registry: wire.RegistryCommand{Action: wire.RegistryPublish, Base: 5, Trust: forged}})
		f.pass(2 * time.Second)
		if node, cluster := f.Status().Trust, f.meta.View().Trust.Number; node != 5 || cluster != 5 {
			f.t.Errorf("the node has record %d, the metadata %d", node, cluster)
		}
		for number, want := range map[uint64]api.Code{4: api.CodeConflict, 6: ""} {
			if err := f.PublishTrust(f.t.Context(), f.record(number)); api.CodeOf(err) != want {
				f.t.Errorf("record %d: %v", number, err)
			}
		}
	})
}

func TestStartRenewsFirstAndThenFallsBackOnTheConfiguredFiles(t *testing.T) {
	withFixture(t, func(f *fixture) {
		own := filepath.Join(f.setup.Folder.Dir, certrules.CertFile)
		f.setup.Folder.Host = "localhost"
		for _, want := range []string{own, f.setup.Files.Cert} {
			if err := os.Remove(own); err != nil {
				f.t.Fatal(err)
			}
			if keys, err := f.setup.Load(f.t.Context()); err != nil || keys.InUse().Cert != want {
				f.t.Fatalf("want %s: %v", want, err)
			}
			if err := renew.DeleteIssuerKey(f.setup.Folder.Dir); err != nil {
				f.t.Fatal(err)
			}
		}
	})
}

func TestHolderOfARevokedSerialGetsNoFurtherCertificate(t *testing.T) {
	withFixture(t, func(f *fixture) {
		revoked, other := f.enrol("revoked"), f.enrol("other")
		leaf := must(x509.ParseCertificate(certrules.DecodePEM([]byte(must(f.certificate(revoked))))[0]))
		f.propose(wire.MetaCommand{Kind: wire.MetaRevoke, Revocation: wire.Revocation{Serial: pki.Serial(leaf)}})
		f.pass(3 * time.Second)
		f.jump(life / 2)
		_, refusal := f.certificate(revoked)
		if _, err := f.certificate(other); refusal == nil || err != nil {
			f.t.Errorf("the revoked holder: %v; another: %v", refusal, err)
		}
	})
}

func TestKeyIsEnrolledOnlyWithProofOfItsPossession(t *testing.T) {
	withFixture(t, func(f *fixture) {
		token := must(f.CreateToken(f.t.Context(), api.TokenOrder{Identity: "spiffe://prod/role/reader/r"}))
		secret := must(renew.ParseToken(token.Token)).Secret
		key := must(renew.KeyOrNew(filepath.Join(f.t.TempDir(), "key")))
		request := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key))
		forged := slices.Clone(request)
		forged[len(forged)-1]++ // in the signature
		if err := f.Redeem(f.t.Context(), api.Redemption{Secret: secret[:], Request: forged}); api.CodeOf(err) != api.CodeBadRequest {
			f.t.Errorf("a request with a wrong signature: %v", err)
		}
		if err := f.Redeem(f.t.Context(), api.Redemption{Secret: secret[:], Request: request}); err != nil {
			f.t.Errorf("the signed request: %v", err)
		}
	})
}

func TestTokenBeyondWhatIssuersMayGiveIsRefused(t *testing.T) {
	withFixture(t, func(f *fixture) {
		for says, order := range map[string]api.TokenOrder{
			"not an identity of cluster prod": {Identity: "spiffe://staging/role/reader/r"},
			"may not sign spiffe://prod/role": {Identity: "spiffe://prod/role/admin/a"},
			"may not sign spiffe://prod/node": {Identity: "spiffe://prod/node/" + pki.AnyNode, Advertise: "https://localhost:2"},
			"the limit is 7 days":             {Identity: "spiffe://prod/role/reader/r", TTL: int64(8 * day / time.Second)},
		} {
			_, err := f.CreateToken(f.t.Context(), order)
			if api.CodeOf(err) != api.CodeBadRequest || !strings.Contains(err.Error(), says) {
				f.t.Errorf("got %v, want %q", err, says)
			}
		}
	})
}

func TestWeakKeyIsNotEnrolled(t *testing.T) {
	withFixture(t, func(f *fixture) {
		token := must(f.CreateToken(f.t.Context(), api.TokenOrder{Identity: "spiffe://prod/role/reader/r"}))
		secret := must(renew.ParseToken(token.Token)).Secret
		request := must(x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, must(rsa.GenerateKey(rand.Reader, 1024))))
		if err := f.Redeem(f.t.Context(), api.Redemption{Secret: secret[:], Request: request}); api.CodeOf(err) != api.CodeBadRequest {
			f.t.Errorf("got %v", err)
		}
	})
}

func TestRevokedKeyLeavesTheRegistry(t *testing.T) {
	withFixture(t, func(f *fixture) {
		revoked, other := f.enrol("revoked"), f.enrol("other")
		f.propose(wire.MetaCommand{Kind: wire.MetaRevokeKey, Revocation: wire.Revocation{Key: revoked}})
		f.pass(3 * time.Second)
		if v := f.meta.View(); v.EnrolledKey(revoked) != nil || v.EnrolledKey(other) == nil {
			f.t.Errorf("the registry has %+v", v.Enrolled)
		}
	})
}

// The cluster was founded again, and the node has its files from the new authority and its folder from the former one.
func TestNodeDoesNotPublishTheRecordOfAFormerAuthority(t *testing.T) {
	withFixture(t, func(former *fixture) {
		dir := former.t.TempDir()
		must(pki.Gen(former.t.Context(), dir, pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "a"}}}, time.Now()))
		f := &fixture{t: former.t, setup: former.setup}
		f.setup.Files, f.setup.Folder.Dir = pki.NodeFiles(dir, "a"), filepath.Join(dir, "tls")
		must(0, os.CopyFS(f.setup.Folder.Dir, os.DirFS(former.setup.Folder.Dir)))
		must(0, errors.Join(os.Remove(filepath.Join(f.setup.Folder.Dir, certrules.CertFile)), renew.DeleteIssuerKey(f.setup.Folder.Dir)))
		f.start()
		f.pass(3 * time.Second)
		if number := f.meta.View().Trust.Number; number != 0 {
			f.t.Errorf("the metadata has record %d", number)
		}
	})
}

func TestRegistryIsAutomaticRightAfterARecovery(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.found()
		if r := f.Registry(f.t.Context()); r.Trust == nil || len(r.Issuers) != 1 || r.Stale {
			f.t.Errorf("the registry is %+v", r)
		}
	})
}

func TestRegistryIsStaleWhileTheRecordCannotBeRepublished(t *testing.T) {
	noQuorum := errors.New("no quorum")
	for name, tt := range map[string]struct{ readErr, writeErr error }{"read": {readErr: noQuorum}, "write": {writeErr: noQuorum}} {
		t.Run(name, func(t *testing.T) {
			withFixture(t, func(f *fixture) {
				f.found()
				f.meta.mu.Lock()
				f.meta.readErr, f.meta.writeErr = tt.readErr, tt.writeErr
				f.meta.mu.Unlock()
				if r := f.Registry(f.t.Context()); !r.Stale {
					f.t.Errorf("the registry is %+v", r)
				}
			})
		})
	}
}

func TestRegistryOfAClusterWithFilesHasNoTrustRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.start()
		if r := f.Registry(t.Context()); r.Trust != nil || r.Stale {
			t.Errorf("the registry is %+v", r)
		}
	})
}
