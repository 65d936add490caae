package delivery_test

import (
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/pki/certrules"
)

func TestKeptKeyIsNeitherWrittenNorStoredAndMayBeShared(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.sh("for n in a b; do cp $n/tls/tls.crt $n/tls/dial.crt; done; stat -c '%i %y' ?/tls/tls.key >before")
	s.editRecipe(reloadLine, `reload = "false"`+"\nkeep_key = true\ncertificates.dial = { served = [], cert_files = ['dial.crt'], key_files = ['tls.key'] }")
	s.tidal(renew+" --rekey", fault.Refused, "leave out --rekey")

	s.tidal(renew, fault.Paused, "former files are back")
	s.sh("test -z \"$(grep -rl PRIVATE renewals rolls)\"")

	s.editRecipe(`reload = "false"`, reloadLine)
	s.tidal("roll resume --cluster db", fault.OK, "")
	s.wantFresh("a/loaded/tls.crt", "b/loaded/dial.crt")
	s.sh("stat -c '%i %y' ?/tls/tls.key | cmp - before")
}

func TestKeyOfACertificateThatTheRecipeLacksIsKept(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.sh("cp a/tls/tls.crt a/tls/dial.crt; cp a/tls/tls.key a.key; cp b/tls/tls.key b.key")
	s.sh("cd b/tls; cp tls.crt tls.crt.old; cp tls.crt own.crt; cp tls.key own.key; ln -s tls.crt 1a2b.0")
	s.tidal(renew+" --rekey", fault.Refused, "would not fit the certificate in [^ ]*dial.crt")

	s.tidal(renew, fault.OK, "node a keeps its key")
	s.sh("cmp a.key a/tls/tls.key; test \"$(cat b.key)\" != \"$(cat b/tls/tls.key)\"")
}

func TestOwnAuthorityTakesNoKeyFromAnotherCertificate(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.sh("cp b/tls/tls.crt b/tls/dial.crt")

	s.tidal(rotate+" --rekey", fault.Refused, "would not fit the certificate in [^ ]*dial.crt")
	s.tidal(renew+" --all --rekey", fault.Refused, "would not fit the certificate in [^ ]*dial.crt")
	s.wantUntouched()
}

func TestNodesOfOneMachineMayShareTheirFiles(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.editRecipe("{home}/tls", s.path("a/tls"))
	s.editRecipe("a.address =", "a.host = 'one'\nb.host = 'one'\na.address =")
	s.sh("cp a/tls/* b/loaded")

	s.tidal(renew, fault.OK, "every node serves")
	s.wantFresh("a/loaded/tls.crt")
	s.sh("diff a/loaded b/loaded")
}

func TestCopyOfASharedKeyMayLieBesideThatKey(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.sh("for n in a b; do mkdir $n/private; mv $n/tls/tls.key $n/private; done; cp a/tls/tls.crt a/tls/metrics.crt")
	s.editRecipe(reloadLine, `reload = "{load} && cp {home}/private/tls.key {home}/loaded"`+"\nkey_files = ['../private/tls.key']")
	s.tidal(renew+" --rekey --dry-run", fault.Refused, "would not fit the certificate in [^ ]*metrics.crt")

	s.sh("cp a/private/tls.key a/private/metrics.key")
	s.tidal(renew+" --rekey", fault.OK, "")
}

func TestFailedLoginQuotesNoPartOfAKey(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.editRecipe(`install = "sh"`, `install = "out=$(sh); case $out in *PRIVATE?KEY--*--END*) echo \"$out\" | grep -A1 BEGIN.*PRIVATE >&2; exit 1;; esac; echo \"$out\""`+"\nkeep_key = true")

	firstLineOfKey := strings.Split(s.read("a/tls/tls.key"), "\n")[1]
	if out := s.tidal(renew, fault.Refused, "cannot be renewed"); strings.Contains(out, firstLineOfKey[:32]) {
		t.Errorf("the message has a part of the key:\n%s", out)
	}
}

func TestAbortEndsAChangeThatWasKilled(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.editRecipe(reloadLine, `reload = "false"`)
	s.tidal(renew, fault.Paused, "")
	s.sh("mkdir a/tls/.tidal-switch")

	s.tidal("roll abort --cluster db", fault.OK, "")
	s.sh("test ! -e a/tls/.tidal-switch")
}

func TestExpiredCertificateWithTheSameKeyDoesNotPreventANewKey(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	expired, err := pki.ReadCert(s.path("a/tls/tls.crt"))
	s.must(err)
	expired.NotAfter = time.Now().Add(-day)
	expired, err = s.ca.sign(expired)
	s.must(err)
	s.write("a/tls/dial.crt", string(certrules.EncodePEM(expired)))

	s.tidal(renew+" --rekey --dry-run", fault.OK, "node a +renew")
}
