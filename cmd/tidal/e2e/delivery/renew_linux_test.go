package delivery_test

import (
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
)

func TestRenewalDeliversWhatIsDueOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe("quorum = 1", "quorum = 2") // No node may stop, which is no obstacle to a reload.
	s.tidal(check, fault.Degraded, `served +a +due`)
	output := s.tidal(renew, fault.OK, "client admin has a new certificate.*every node serves")
	if strings.Contains(output, "no certificate is due") {
		t.Errorf("the command renewed certificates, but says that none is due:\n%s", output)
	}
	s.wantDelivered(0)
	s.tidal(check, fault.OK, `served +b +ok`)
	s.sh("test $(stat -Lc %a a/tls/tls.key) = 600; cp -a a/tls before; cp rolls/db.json journal")
	s.tidal(renew, fault.OK, "no certificate is due; --all.*every node serves")
	s.sh("diff -r a/tls before; cmp rolls/db.json journal")
	s.tidal("roll history --cluster db", fault.OK, "done.*certificates")
}

func TestRecipeWithTheWrongAuthorityGetsAHintAboutItsCA(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.generate("other", day)
	s.editRecipe(`"certs/`, `"other/`)
	s.tidal("roll --dry-run --cluster db", fault.Unreachable, "hint: in the operator's file, set the cluster's ca")
}

func TestExpiredCertificatesAreRenewedAlthoughProbesAndCanaryFail(t *testing.T) {
	t.Parallel()
	s := newSite(t, 100*day)
	s.editRecipe("quorum = 1", `canary.command = "false"`)
	s.tidal(check, fault.Failed, `served +a +expired`)
	s.tidal(renew, fault.OK, "")
	s.wantDelivered(0)
}

func TestIneffectiveReloadPausesAndNamesBothSerialNumbers(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe(reloadLine, `reload = "true"`)
	out := s.tidal(renew+" --rekey", fault.Paused, "former files are back")
	both := s.serial("a/loaded/tls.crt") + " instead of " + s.serial("certs/nodes/a/tls.crt")
	if !strings.Contains(out, both) {
		t.Errorf("want %s in:\n%s", both, out)
	}
	s.sh("diff -x .tidal a/tls a/loaded; test ! -e b/tls/.tidal")
	s.tidal(check, fault.Degraded, both)
	s.editRecipe(`reload = "true"`, reloadLine)
	s.tidal("roll resume --cluster db", fault.OK, "roll 1 is done")
	s.wantDelivered(0)
}

func TestFormerFilesReturnIfANodeFailsAfterItsReload(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.sh("cp a/tls/tls.crt a/only.crt")
	s.tidal(renew, fault.Paused, "not ready.*former files are back, and it is ready")
	s.sh("cmp a/only.crt a/loaded/tls.crt; rm a/only.crt")
	s.tidal(renew, fault.OK, "roll 1 is done")
	s.wantDelivered(0)
}

func TestFormerFilesReturnIfANodeFailsAfterItsRestart(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe(reloadLine, "")
	s.editRecipe("roll.settle", "roll.stall = \"15s\"\nroll.settle")
	s.sh("cp a/tls/tls.crt a/only.crt")
	s.tidal(renew, fault.Paused, "former files are back, and it is ready")
	s.sh("cmp a/only.crt a/loaded/tls.crt; rm a/only.crt; test ! -e b/tls/.tidal; printf a >a/starts")
	s.tidal(renew, fault.OK, "roll 1 is done")
	s.wantDelivered(1)
}

func TestWithoutAReloadNodesRestartThroughTheChecks(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe(reloadLine, "")
	s.editRecipe("quorum = 1", "quorum = 2")
	s.tidal(renew, fault.Refused, "check quorum blocks")
	s.wantUntouched()
	s.editRecipe("quorum = 2", "quorum = 1\nroll.if = 'false'")
	s.tidal(renew, fault.OK, "")
	s.wantDelivered(1)
}

func TestANodeThatIsDownBlocksRotationButNotRenewal(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.servers["a"].Close()
	s.tidal(rotate, fault.Refused, "needs every node")
	s.tidal(renew, fault.Degraded, "node a makes no handshake")
	s.sh("cmp certs/nodes/b/tls.crt b/loaded/tls.crt; test ! -e certs/ca-next")
}

func TestUnsafeDeliveriesCopyNothing(t *testing.T) {
	t.Parallel()
	for reason, damage := range map[string]string{
		"node b does not trust":         "cp other/bundle.crt b/tls",
		"does not trust the authority":  "cp other/bundle.crt b/loaded",
		"node b trusts the authority":   "cat other/bundle.crt >>b/tls/bundle.crt",
		"its clients may not trust":     "cp other/nodes/b/* b/loaded",
		"node b has no certificate":     "rm -r certs/nodes/b",
		"would refuse.* not 127.0.0.2":  "sed -i '/^b.address/s/127.0.0.1/127.0.0.2/' config.toml",
		"neither in .* nor on the node": "rm certs/nodes/b/tls.key; cp other/nodes/b/* b/tls",
	} {
		s := newSite(t, 70*day)
		s.generate("other", 0)
		s.sh(damage)
		s.tidal(renew, fault.Refused, reason)
		s.wantUntouched()
	}
}

func TestARecipeWithoutInstallChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.sh("sed -i '/db.tls/,/^reload =/d' config.toml; cp -a certs before")
	s.tidal(renew, fault.Usage, "no tls.install")
	s.tidal(rotate, fault.Usage, "no tls.install")
	s.sh("diff -r certs before")
	s.tidal(check, fault.Degraded, `served +a +due`)
}

func TestInvalidKeysOfTheRecipeAreNamed(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	for line, problem := range map[string]string{
		`mode = "0644"`:          "tls.mode",
		`key_files = [".tidal"]`: "plain name",
		`ca_files = ["tls.crt"]`: "twice",
		`served = []`:            "tls.served is missing",
		`reload = "{unknown}"`:   "tls.reload has the placeholder",
	} {
		s.editRecipe(reloadLine, line)
		s.tidal(renew, fault.Config, problem)
		s.editRecipe(line, reloadLine)
	}
	s.editRecipe(`install = "sh"`, `install = "cat"`)
	s.tidal(renew, fault.Unreachable, "must start a shell")
}

func TestKeysStayOutOfMessagesAndTheJournal(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	// This command fails with a line of the key as its last words.
	s.editRecipe(`install = "sh"`, `install = 'cat >{home}/script; ! grep -A1 "BEGIN PRIVATE" {home}/script && sh <{home}/script'`)
	out := s.tidal(renew, fault.Paused, "tls.install failed")
	secret := strings.Split(s.read("certs/nodes/a/tls.key"), "\n")[1]
	if strings.Contains(out+s.read("rolls/db.json"), secret) {
		t.Errorf("the key is in the journal, or in:\n%s", out)
	}
}

func TestAnotherOpenRollKeepsTheFolderUnchanged(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.tidal("roll --cluster db --yes --pause-after 1", fault.Paused, "")
	s.tidal(renew, fault.Locked, "only one roll")
	s.sh("cmp certs/nodes/a/tls.crt a/loaded/tls.crt")
}

func TestALinkIntoAnotherFolderIsNotCopied(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.sh("for n in a b; do ln -sf ../loaded/tls.key $n/tls/tls.key; done")
	s.tidal(renew, fault.Unreachable, "key is a link: name the real file")
	s.wantUntouched()
}

func TestNothingIsDeliveredWhileTheStateOfARotationCannotBeRead(t *testing.T) {
	t.Parallel()
	for problem, damage := range map[string]string{
		"state of the rotation":  `printf '{"format":1,"pha' >certs/delivery.json`,
		"does not know format 2": `printf '{"format":2}' >certs/delivery.json`,
	} {
		s := newSite(t, 70*day)
		s.sh(damage)
		s.tidal(renew, fault.Config, problem)
		s.wantUntouched()
	}
}

// A timer may start a renewal while a rotation is between two of its rolls.
func TestOnlyOneCommandAtATimeChangesTheFolder(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	lock, err := files.OpenLock(s.path("certs/.delivery.lock"))
	s.must(err)
	defer files.Unlock(lock)
	s.must(files.TryLock(lock))

	s.tidal(renew, fault.Locked, "another command is delivering")
	s.sh("cmp certs/nodes/a/tls.crt a/loaded/tls.crt")
	s.wantUntouched()
}

func TestNodesThatWouldOverwriteEachOthersKeysAreRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe(`dir = "{home}/tls"`, `dir = "`+s.path("a/tls")+`"`)
	s.editRecipe("[clusters.db.nodes]", "[clusters.db.nodes]\na.host = 'localhost'\nb.host = 'localhost'")

	s.tidal(renew, fault.Refused, "nodes a and b share")
	s.wantUntouched()
}
