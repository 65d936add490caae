package meta_test

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// registryFixture is the metadata of members a, b and c, of which a and b are live and issuers.
type registryFixture struct {
	t       *testing.T
	s       *meta.State
	records map[string][]byte
}

func keyNamed(digit string) string { return strings.Repeat(digit, 64) }

func trustRecord(number uint64, issuers ...string) wire.RegistryCommand {
	t := wire.Trust{Number: number, Life: 100, Signed: api.SignedTrust{Record: []byte(strings.Repeat("x", int(number)) + strings.Join(issuers, ""))}}
	for _, node := range issuers {
		t.Issuers = append(t.Issuers, wire.Issuer{Node: node, Key: keyNamed(node)})
	}
	return wire.RegistryCommand{Action: wire.RegistryPublish, Base: number - 1, Trust: t}
}

func newRegistryFixture(t *testing.T, level uint64) *registryFixture {
	t.Helper()
	s, err := meta.Load(func(func(_, _ []byte) bool) {})
	if err != nil {
		t.Fatal(err)
	}
	f := &registryFixture{t, s, map[string][]byte{}}
	formation := wire.Formation{ClusterID: api.ClusterID{1}, Level: level}
	for _, node := range []string{"a", "b", "c"} {
		formation.Members = append(formation.Members, wire.Founder{Node: node, Disk: api.DiskID{node[0]}, Address: "https://" + node})
	}
	changes, err := s.Genesis(formation)
	if err != nil {
		t.Fatal(err)
	}
	f.store(changes)
	f.lease("a")
	f.lease("b")
	if level >= wire.Level3 {
		f.do(trustRecord(1, "a", "b"), "")
	}
	return f
}

func (f *registryFixture) lease(node string) {
	l := wire.Lease{Disk: api.DiskID{node[0]}, Incarnation: api.Incarnation{Node: node, Start: 1}, Levels: wire.Levels()}
	f.apply(wire.MetaCommand{Kind: wire.MetaGrantLease, Lease: l}, "")
}

func (f *registryFixture) store(changes []meta.Change) {
	for _, c := range changes {
		f.records[string(c.Key)] = c.Value
		if c.Value == nil {
			delete(f.records, string(c.Key))
		}
	}
}

// apply wants a refusal with that text, or success for "". It checks that the stored records give the same registry.
func (f *registryFixture) apply(c wire.MetaCommand, refusal string) *meta.View {
	f.t.Helper()
	c.Layout = f.s.View().Layout()
	r, err := f.s.Apply(1, wire.AppendMetaCommand(nil, &c))
	if err != nil || (refusal == "") != (r.Answer.Code == "") || !strings.Contains(r.Answer.Message, refusal) || (refusal != "" && len(r.Changes) > 0) {
		f.t.Fatalf("got %+v, %v; want the refusal %q", r, err, refusal)
	}
	f.store(r.Changes)
	loaded, err := meta.Load(func(yield func(_, _ []byte) bool) {
		for k, v := range f.records {
			yield([]byte(k), v)
		}
	})
	v := f.s.View()
	if err != nil || !reflect.DeepEqual(loaded.View().Trust, v.Trust) || !slices.EqualFunc(loaded.View().Enrolled, v.Enrolled, func(a, b *wire.Enrolment) bool { return reflect.DeepEqual(a, b) }) {
		f.t.Fatalf("the stored records differ from the state: %v", err)
	}
	if stored := loaded.View(); !slices.Equal(stored.Revoked, v.Revoked) || stored.KeyHistory != v.KeyHistory || !reflect.DeepEqual(stored.Presented, v.Presented) {
		f.t.Fatal("the stored revocations or certificates differ from the state")
	}
	sameMarks := func(a, b *wire.Table) bool { return a.TableMarks == b.TableMarks && a.History == b.History }
	if stored := loaded.View(); !slices.Equal(stored.Reached, v.Reached) || !slices.EqualFunc(stored.Tables, v.Tables, sameMarks) {
		f.t.Fatal("the stored revisions differ from the state")
	}
	return v
}

func (f *registryFixture) do(c wire.RegistryCommand, refusal string) *meta.View {
	f.t.Helper()
	return f.apply(wire.MetaCommand{Kind: wire.MetaRegistry, Registry: c}, refusal)
}

func (f *registryFixture) offer(id, identity, refusal string) {
	f.t.Helper()
	f.do(wire.RegistryCommand{Action: wire.RegistryOffer, Entry: wire.Enrolment{ID: id, Identity: "spiffe://p/" + identity, Expires: 10}}, refusal)
}

func (f *registryFixture) redeem(id, key string, now uint64, refusal string) *meta.View {
	f.t.Helper()
	return f.do(wire.RegistryCommand{Action: wire.RegistryRedeem, Now: now, Entry: wire.Enrolment{ID: id, PublicKey: []byte(key), Key: keyNamed(key)}}, refusal)
}

func TestRegistryNeedsFeatureLevel3(t *testing.T) {
	newRegistryFixture(t, wire.LevelScale).do(trustRecord(1, "a"), "needs feature level 3")
}

func TestTokenBindsOneKeyBeforeItExpires(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	f.redeem("t1", "1", 5, "not known")
	f.offer("t1", "role/writer/app", "")
	f.redeem("t1", "1", 11, "expired")
	f.redeem("t1", "1", 10, "")
	f.redeem("t1", "1", 99, "")
	f.redeem("t1", "2", 5, "used with another key")
	f.offer("t2", "role/reader/other", "")
	f.redeem("t2", "1", 5, "another identity")
	if v := f.do(wire.RegistryCommand{Action: wire.RegistryForget, Entry: wire.Enrolment{ID: "t1"}}, ""); !v.KeyRevoked(keyNamed("1")) || v.EnrolledKey(keyNamed("1")) != nil {
		t.Error("a forgotten key is not revoked")
	}
	f.redeem("t2", "1", 5, "revoked")
	restore := wire.RegistryCommand{Action: wire.RegistryRestore, Entry: wire.Enrolment{ID: "r", Identity: "spiffe://p/role/writer/app", Key: keyNamed("1")}}
	if f.do(restore, "").EnrolledKey(keyNamed("1")) != nil {
		t.Error("a backup has brought a revoked key back")
	}
}

func TestTokenReplacesOnlyTheKeyOfANodeThatIsDown(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	f.do(wire.RegistryCommand{Action: wire.RegistryAdopt, Entry: wire.Enrolment{ID: "own", Identity: "spiffe://p/node/b", Key: keyNamed("1")}}, "")
	f.offer("t", "node/b", "node b is running")
	f.apply(wire.MetaCommand{Kind: wire.MetaExpireLease, Incarnation: api.Incarnation{Node: "b", Start: 1}}, "")
	f.offer("t", "node/b", "")
	v := f.redeem("t", "2", 5, "")
	if !v.KeyRevoked(keyNamed("1")) || v.EnrolledNode("b").Key != keyNamed("2") || !slices.Equal(v.Signers(), []string{"a"}) {
		t.Errorf("revoked %v, signers %v", v.Revoked, v.Signers())
	}
}

func TestJoinNeedsAnEnrolledKeyAndRemovalRevokesIt(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	join := func(disk byte, refusal string) {
		t.Helper()
		f.apply(wire.MetaCommand{Kind: wire.MetaAdmitNode, Joiner: wire.Founder{Node: "d", Disk: api.DiskID{disk}, Address: "https://d"}}, refusal)
	}
	f.offer("t", "node/d", "")
	join('d', "no key in the registry")
	f.redeem("t", "1", 5, "")
	join('d', "")
	f.do(trustRecord(2, "a", "d"), "")
	for _, kind := range []wire.MetaKind{wire.MetaRemoveNodes, wire.MetaRetireNodes, wire.MetaForgetNodes} {
		f.apply(wire.MetaCommand{Kind: kind, Nodes: []string{"d"}, Dead: true}, "")
	}
	if v := f.s.View(); !v.KeyRevoked(keyNamed("1")) || !v.Trust.Issuers[2].Retired {
		t.Errorf("revoked %v, issuers %v", v.Revoked, v.Trust.Issuers)
	}
	join('e', "no key in the registry")
}

func TestLastIssuerIsNeitherRetiredNorRemoved(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	f.lease("c")
	f.do(wire.RegistryCommand{Action: wire.RegistryRetire, Node: "c"}, "not an issuer")
	f.do(wire.RegistryCommand{Action: wire.RegistryRetire, Node: "b"}, "")
	f.do(wire.RegistryCommand{Action: wire.RegistryRetire, Node: "a"}, "no issuer of certificates would remain")
	f.apply(wire.MetaCommand{Kind: wire.MetaRemoveNodes, Nodes: []string{"a"}}, "no issuer of certificates would remain")
}

func TestRetiredIssuerIsRevokedAfterTheLongestLifetime(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	f.do(wire.RegistryCommand{Action: wire.RegistryRestore, Entry: wire.Enrolment{ID: "r", Identity: "spiffe://p/role/writer/app", Key: keyNamed("1"), Life: 500}}, "")
	f.do(wire.RegistryCommand{Action: wire.RegistryRetire, Node: "b"}, "")
	if v := f.do(trustRecord(2, "a", "b"), ""); !slices.Equal(v.Signers(), []string{"a"}) {
		t.Errorf("a new record has brought a retired issuer back: %v", v.Signers())
	}
	for _, now := range []uint64{1000, 1499, 1500} {
		if v := f.do(wire.RegistryCommand{Action: wire.RegistrySweep, Now: now}, ""); v.KeyRevoked(keyNamed("b")) != (now == 1500) {
			t.Errorf("at %d: %v", now, v.Revoked)
		}
	}
}

func TestTrustRecordReplacesOnlyTheOneThatItsProposerSaw(t *testing.T) {
	f := newRegistryFixture(t, wire.Level3)
	f.do(trustRecord(2, "a"), "")
	f.do(trustRecord(2, "a"), "")
	f.do(trustRecord(2, "b"), "another operator")
}
