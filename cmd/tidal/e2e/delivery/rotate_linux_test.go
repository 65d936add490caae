package delivery_test

import (
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/fault"
)

func TestRotationWaitsBeforeEachStepThatCouldLockClientsOut(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.tidal(rotate+" --clients-ready issue", fault.Refused, "nothing to confirm")
	s.tidal(rotate+" --dry-run", fault.OK, "3. drop")
	s.wantUntouched()
	s.sh("cp -a certs before; test ! -e certs/ca-next")
	s.tidal(rotate+" --rekey", fault.Paused, "every client must trust.*--clients-ready issue")
	s.wantRoots(2)
	s.sh("if cmp before/nodes/a/tls.crt a/loaded/tls.crt; then false; fi") // A new serial number proves the reload.
	s.tidal(rotate+" --clients-ready drop", fault.Paused, "--clients-ready issue")
	s.tidal(renew, fault.OK, "")
	s.sh("diff -r before/ca certs/ca")
	s.tidal(rotate+" --clients-ready issue", fault.Paused, "clients/admin.*--clients-ready drop")
	s.wantRoots(2)
	s.sh("cp -a certs/clients handed-out")
	s.tidal(rotate+" --clients-ready drop", fault.OK, "the rotation is done")
	s.wantRoots(1)
	s.wantDelivered(0)
	s.sh("diff -r handed-out certs/clients; cmp certs/ca/root.crt certs/bundle.crt; ! cmp before/nodes/a/tls.key a/tls/tls.key")
	s.tidal("certs rotate status --cluster db", fault.OK, "no rotation")
}

func TestHandshakesShowThatAReloadIgnoresTheBundle(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	const likeEtcd = `reload = "cp -L {home}/tls/tls.* {home}/loaded"`
	s := newSite(t, 0)
	s.editRecipe(reloadLine, likeEtcd)
	s.tidal(rotate, fault.Paused, "refuses clients of the authority")
	s.editRecipe(likeEtcd, likeEtcd+"\nrestart_for_trust = true")
	s.tidal(rotate+" --clients-ready issue", fault.Paused, "--clients-ready drop")
	s.wantDelivered(1)
	s.editRecipe("trust = true", "trust = false")
	s.tidal(rotate+" --clients-ready drop", fault.Paused, "still accepts clients of the authority")
}

func TestRollbackReturnsToTheOldAuthority(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	s := newSite(t, 0)
	s.sh("cp certs/bundle.crt before")
	s.tidal(rotate, fault.Paused, "--clients-ready issue")
	s.tidal(rotate+" --clients-ready issue", fault.Paused, "--clients-ready drop")
	s.tidal(rollback, fault.Paused, rollback+" --clients-ready drop")
	s.tidal(rotate, fault.Refused, "a rollback is under way")
	s.tidal(rollback+" --clients-ready drop", fault.OK, "restored")
	s.wantDelivered(0)
	s.sh("cmp before certs/bundle.crt")
}

func TestRotationTakesOverFromAnotherAuthority(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	s := newSite(t, 0)
	s.generate("other", 0, "10.1.2.3")
	s.copyByHand("other", "a")
	s.copyByHand("other", "b")
	s.editRecipe("certs/clients", "other/clients")
	s.tidal(rotate, fault.Refused, "certs bundle add")
	s.sh("cat other/bundle.crt >>certs/bundle.crt")
	s.tidal(rotate, fault.Refused, `valid for "10.1.2.3", and its new one is not`)
	s.sh("rm -r certs/nodes/b")
	s.generate("certs", 0, "10.1.2.3")
	s.tidal(rotate, fault.Paused, "--clients-ready issue")
	s.tidal(renew, fault.Refused, "continue the rotation")
	s.tidal(check, fault.Degraded, "new certificates in the next phase")
	s.sh("cmp other/nodes/a/tls.crt a/loaded/tls.crt")
	s.tidal(rotate+" --clients-ready issue --clients-ready drop", fault.Refused, "the recipe's own certificate")
	s.editRecipe("other/clients", "certs/clients")
	s.tidal(rotate+" --clients-ready drop", fault.OK, "the rotation is done")
	s.wantRoots(1)
	s.wantDelivered(1)
	s.sh("cmp other/nodes/a/tls.key a/tls/.tidal/original/tls.key")
}

func TestRotationRefusesAFolderThatAnotherClusterUses(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.editRecipe("[clusters.db]", "[clusters.cache]\nca = 'certs/bundle.crt'\n[clusters.db]")
	s.tidal(rotate, fault.Refused, "cluster cache uses")
}

func TestYesDoesNotVouchForTheClients(t *testing.T) {
	s := newSite(t, 0)
	s.tidal(rotate+" --yes", fault.Usage, "--clients-ready")
	s.wantUntouched()
}

// leaveRotationAt writes the state that a command leaves if it is killed right after it has begun a phase.
func (s *site) leaveRotationAt(fields string) {
	s.t.Helper()
	s.sh(`printf '{"format":1,` + fields + `}' >certs/delivery.json`)
}

// probeWithHandedOutCertificate gives the recipe a copy of its client certificate, which no rotation renews.
func (s *site) probeWithHandedOutCertificate() {
	s.t.Helper()
	s.sh("cp -a certs/clients handed-out")
	s.editRecipe("certs/clients", "handed-out")
}

func TestCommandThatDoesNotFitTheStateOfTheRotationChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.sh("cp certs/bundle.crt before")
	for _, tc := range []struct{ state, command, reason string }{
		{`"phase":""`, rollback, "no rotation is under way"},
		{`"phase":"drop"`, rollback, "the old authority is being dropped already"},
		{`"phase":"issue","adopts":true`, rollback, "cannot sign under the former authority"},
		{`"phase":"trust","adopts":true`, renew, "the nodes still have the certificates of another authority"},
		{`"phase":"issue","goes_back":true`, rotate, "a rollback is under way.*rotate rollback"},
		{`"phase":"trust"`, rotate + " --rekey", "began without this --allow or --rekey"},
	} {
		s.leaveRotationAt(tc.state)
		s.tidal(tc.command, fault.Refused, tc.reason)
		s.sh("cmp before certs/bundle.crt; cmp certs/nodes/a/tls.crt a/loaded/tls.crt")
		s.wantUntouched()
	}
}

func TestRotationThatWasKilledAtItsStartCanBeRolledBack(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.sh("cp certs/bundle.crt before")
	s.leaveRotationAt(`"phase":"trust"`)

	s.tidal(rollback, fault.OK, "restored")
	s.sh("cmp before certs/bundle.crt; cmp before certs/ca/root.crt; cmp before a/loaded/bundle.crt")
}

func TestNewAuthoritySignsNothingUntilEveryNodeTrustsIt(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.sh("cp certs/ca/root.crt before")
	s.probeWithHandedOutCertificate()
	s.editRecipe(reloadLine, `reload = "true"`)
	s.leaveRotationAt(`"phase":"trust"`)

	s.tidal(rotate+" --clients-ready issue", fault.Paused, "former files are back")
	s.sh("cmp before certs/ca/root.crt")
}

func TestRotationDoesNotDropTheAuthorityOfItsOwnProbes(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.probeWithHandedOutCertificate()
	s.tidal(rotate, fault.Paused, "--clients-ready issue")

	s.tidal(rotate+" --clients-ready issue --clients-ready drop", fault.Refused, "the recipe's own certificate")
	s.wantRoots(2)
}

func TestRotationDoesNotReplaceAKeyThatOnlyTheNodeHas(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.sh("rm certs/nodes/b/tls.key")

	s.tidal(rotate+" --rekey", fault.Refused, "the key of node b is not in")
	s.wantUntouched()
}

func TestMoveFromAnotherAuthorityNeedsItsRootAndAllPresentNames(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.generate("other", 0, "10.1.2.3")
	s.copyByHand("other", "a")
	s.copyByHand("other", "b")
	s.editRecipe("certs/clients", "other/clients")

	s.tidal(rotate, fault.Refused, "add its root first.*tls.sign")
	s.sh("cat other/bundle.crt >>certs/bundle.crt")
	s.tidal(rotate, fault.Refused, `valid for "10.1.2.3", and its new one is not`)
	s.wantUntouched()
}
