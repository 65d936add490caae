package meta_test

import (
	"fmt"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
)

// newKeysFixture returns a registry at level 4, in which a, b and c are live and run with the enrolled keys 1, 2 and 3.
func newKeysFixture(t *testing.T) *registryFixture {
	t.Helper()
	f := newRegistryFixture(t, wire.Level4)
	f.lease("c")
	for node, key := range map[string]string{"a": "1", "b": "2", "c": "3"} {
		f.adopt(node, key)
		f.present(node, key)
	}
	return f
}

func (f *registryFixture) keys(c wire.KeysCommand, refusal string) *meta.View {
	f.t.Helper()
	return f.apply(wire.MetaCommand{Kind: wire.MetaKeys, Keys: c}, refusal)
}

func (f *registryFixture) adopt(node, key string) *meta.View {
	f.t.Helper()
	return f.do(wire.RegistryCommand{Action: wire.RegistryAdopt, Entry: wire.Enrolment{ID: keyNamed(key), Identity: "spiffe://p/node/" + node, Key: keyNamed(key)}}, "")
}

func (f *registryFixture) present(node, key string) *meta.View {
	f.t.Helper()
	return f.keys(wire.KeysCommand{Action: wire.KeysPresent, Presented: wire.Presented{Node: node, Key: keyNamed(key)}}, "")
}

func (f *registryFixture) expire(node string) {
	f.t.Helper()
	f.apply(wire.MetaCommand{Kind: wire.MetaExpireLease, Incarnation: api.Incarnation{Node: node, Start: 1}}, "")
}

func (f *registryFixture) revoke(key, refusal string) *meta.View {
	f.t.Helper()
	return f.apply(wire.MetaCommand{Kind: wire.MetaRevokeKey, Revocation: wire.Revocation{Key: keyNamed(key)}}, refusal)
}

func (f *registryFixture) forget(id, refusal string) *meta.View {
	f.t.Helper()
	return f.do(wire.RegistryCommand{Action: wire.RegistryForget, Entry: wire.Enrolment{ID: id}}, refusal)
}

func (f *registryFixture) merge(p wire.Past) *meta.View {
	f.t.Helper()
	return f.keys(wire.KeysCommand{Action: wire.KeysMerge, Past: p}, "")
}

func (f *registryFixture) prune(now uint64) *meta.View {
	f.t.Helper()
	return f.keys(wire.KeysCommand{Action: wire.KeysPrune, Now: now, Rotated: true}, "")
}

// forgetClient enrols a client's key, and forgets it.
func (f *registryFixture) forgetClient(key string) *meta.View {
	f.t.Helper()
	f.offer("t", "role/writer/app", "")
	f.redeem("t", key, 5, "")
	return f.forget("t", "")
}

func TestChangeThatTakesTheLastIssuerOrTheQuorumIsRefused(t *testing.T) {
	const noIssuer, noQuorum = "no issuer of certificates would remain without a", "would lose its quorum"
	t.Run("issuer", func(t *testing.T) {
		f := newKeysFixture(t)
		f.expire("a")
		f.offer("early", "node/a", "")
		f.do(wire.RegistryCommand{Action: wire.RegistryRetire, Node: "b"}, "")
		f.offer("late", "node/a", noIssuer)
		f.redeem("early", "4", 5, noIssuer)
		f.revoke("1", noIssuer)
		f.revoke("a", noIssuer)
		f.forget(keyNamed("1"), noIssuer)
	})
	t.Run("quorum", func(t *testing.T) {
		f := newKeysFixture(t)
		f.revoke("3", "")
		f.revoke("2", noQuorum)
		f.forget(keyNamed("2"), noQuorum)
	})
}

func TestRestoredRevocationWaitsUntilItsNodeHasAnotherKey(t *testing.T) {
	f := newKeysFixture(t)
	v := f.merge(wire.Past{Time: 1, Revoked: []wire.Revocation{{Key: keyNamed("2")}, {Key: keyNamed("3")}, {Key: keyNamed("9")}}})
	if v.CutOff("b") || v.CutOff("c") || !v.KeyListed(keyNamed("2")) || !v.KeyRevoked(keyNamed("9")) {
		t.Fatalf("after the restore: %v", v.Revoked)
	}
	if f.adopt("b", "4").KeyRevoked(keyNamed("2")) {
		t.Fatal("the key is refused while its node presents it")
	}
	v = f.present("b", "4")
	if !v.KeyRevoked(keyNamed("2")) || v.KeyRevoked(keyNamed("3")) {
		t.Errorf("after b has its new key: %v", v.Revoked)
	}
}

func TestKeyThatANodeHasEnrolledAndNotYetRecordedIsInUse(t *testing.T) {
	f := newKeysFixture(t)
	f.adopt("b", "4")
	f.adopt("c", "5")
	if v := f.merge(wire.Past{Revoked: []wire.Revocation{{Key: keyNamed("4")}, {Key: keyNamed("5")}}}); v.KeyRevoked(keyNamed("4")) {
		t.Fatalf("the revocation is not deferred: %v", v.Revoked)
	}
	f.revoke("5", "")
	f.revoke("4", "would lose its quorum")
}

func TestSecondTokenForAKeyDoesNotShortenItsRevocation(t *testing.T) {
	f := newKeysFixture(t)
	f.do(wire.RegistryCommand{Action: wire.RegistryOffer, Entry: wire.Enrolment{ID: "long", Identity: "spiffe://p/role/writer/app", Life: 500, Expires: 10}}, "")
	f.redeem("long", "5", 5, "")
	if v := f.forgetClient("5"); v.Revoked[0].Life != 500 {
		t.Errorf("the revocation is %+v", v.Revoked[0])
	}
}

func TestRemovalOfACloneCutsNoOtherNodeOff(t *testing.T) {
	f := newKeysFixture(t)
	if v := f.present("b", "3"); !v.KeyListed(keyNamed("3")) {
		t.Fatal("two nodes may keep one key")
	}
	if v := f.forget(keyNamed("3"), ""); v.CutOff("b") {
		t.Errorf("b is cut off: %v", v.Revoked)
	}
}

func TestTokenTakesNoKeyWithWhichAnotherNodeRuns(t *testing.T) {
	f := newKeysFixture(t)
	f.present("c", "7")
	f.offer("t", "node/d", "")
	f.redeem("t", "7", 5, "another identity")
}

func TestForgottenKeyLeavesTheListOneLifetimeAfterAllIssuersRun(t *testing.T) {
	const known, end = 10_000, 10_000 + 100 + 3600 // the lifetime, and the slack for clocks
	f := newKeysFixture(t)
	f.expire("b")
	f.forgetClient("5")
	f.prune(1)
	f.apply(wire.MetaCommand{Kind: wire.MetaGrantLease, Lease: wire.Lease{Disk: api.DiskID{'b'}, Incarnation: api.Incarnation{Node: "b", Start: 2}, Levels: wire.Levels()}}, "")
	for _, now := range []uint64{known, end - 1, end} {
		if v := f.prune(now); v.KeyRevoked(keyNamed("5")) != (now < end) {
			t.Fatalf("at %d: %v", now, v.Revoked)
		}
	}
	for taken, returns := range map[uint64]bool{known: false, known + 1: true} {
		key := keyNamed(fmt.Sprint(5 + taken - known))
		v := f.merge(wire.Past{Time: taken, Enrolled: []wire.Enrolment{{ID: key, Identity: "spiffe://p/role/writer/app", Key: key}}})
		if (v.EnrolledKey(key) != nil) != returns {
			t.Errorf("the key of a backup from %d returns: %t", taken, !returns)
		}
	}
}

func TestOnlyALaterRotationEndsARevokedSerial(t *testing.T) {
	f := newKeysFixture(t)
	revoke := func(serial string) {
		f.apply(wire.MetaCommand{Kind: wire.MetaRevoke, Revocation: wire.Revocation{Serial: serial}}, "")
	}
	before, during := keyNamed("1")[:32], keyNamed("2")[:32]
	revoke(before)
	for _, phase := range []string{api.RotateTrust, api.RotateIssue, api.RotateSoak, api.RotateDrop, api.RotateDone} {
		if !f.prune(1 << 40).SerialRevoked(before) {
			t.Fatalf("the entry has gone before phase %s", phase)
		}
		f.apply(wire.MetaCommand{Kind: wire.MetaRotate, Rotation: wire.Rotation{Old: keyNamed("0"), New: keyNamed("f"), Phase: phase}}, "")
		revoke(during)
	}
	if v := f.prune(1 << 40); v.SerialRevoked(before) || !v.SerialRevoked(during) {
		t.Errorf("after the rotation: %v", v.Revoked)
	}
}

func TestFullListOfRevocationsStillTakesAnEnrolledKey(t *testing.T) {
	f := newKeysFixture(t)
	full := wire.Past{Time: 1}
	for i := range api.MaxRevoked {
		full.Revoked = append(full.Revoked, wire.Revocation{Serial: fmt.Sprintf("1%031x", i)})
	}
	for part := range slices.Chunk(full.Revoked, api.MaxPastEntries) {
		command := wire.MetaCommand{Kind: wire.MetaKeys, Keys: wire.KeysCommand{Action: wire.KeysMerge, Past: wire.Past{Time: 1, Revoked: part}}}
		r, err := f.s.Apply(1, wire.AppendMetaCommand(nil, &command))
		if err != nil {
			t.Fatal(err)
		}
		f.store(r.Changes)
	}
	f.revoke("9", "which is the limit")
	if !f.forgetClient("5").KeyRevoked(keyNamed("5")) {
		t.Error("the key is not revoked")
	}
}

func TestLongLifetimeOfOneClientKeepsNoRetiredIssuer(t *testing.T) {
	f := newKeysFixture(t)
	f.do(wire.RegistryCommand{Action: wire.RegistryRestore, Entry: wire.Enrolment{ID: "r", Identity: "spiffe://p/role/writer/app", Key: keyNamed("5"), Life: 500}}, "")
	f.do(wire.RegistryCommand{Action: wire.RegistryRetire, Node: "b"}, "")
	for _, now := range []uint64{1000, 1099, 1100} {
		if v := f.do(wire.RegistryCommand{Action: wire.RegistrySweep, Now: now}, ""); v.KeyRevoked(keyNamed("b")) != (now == 1100) {
			t.Errorf("at %d: %v", now, v.Revoked)
		}
	}
}

func TestNamesChangeOnAllNodesOrOnNone(t *testing.T) {
	f := newKeysFixture(t)
	var many []string
	for i := range 100 {
		many = append(many, fmt.Sprint("n", i))
	}
	f.keys(wire.KeysCommand{Action: wire.KeysRename, Node: "c", Add: many}, "")
	if v := f.keys(wire.KeysCommand{Action: wire.KeysRename, Add: []string{"lb"}}, "the limit is 100"); len(v.EnrolledNode("a").Names) > 0 {
		t.Errorf("a refused change has given a the names %v", v.EnrolledNode("a").Names)
	}
	v := f.keys(wire.KeysCommand{Action: wire.KeysRename, Add: []string{"lb"}, Remove: many}, "")
	for _, e := range v.Enrolled {
		if !slices.Equal(e.Names, []string{"lb"}) {
			t.Errorf("%s has the names %v", e.Identity, e.Names)
		}
	}
}
