package delivery_test

import (
	"crypto/x509"
	"os"
	"reflect"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
)

func (s *site) certificate(name string) *x509.Certificate {
	s.t.Helper()
	certificate, err := pki.ReadCert(s.path(name))
	s.must(err)
	return certificate
}

func (s *site) wantFresh(names ...string) {
	s.t.Helper()
	for _, name := range names {
		if pki.Due(s.certificate(name), time.Now()) {
			s.t.Fatalf("%s is still due", name)
		}
	}
}

func TestSignerRenewsEachCertificateAsItWasUnderItsOwnAuthority(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	peers := s.newAuthority("peers", nil, 365*day)
	s.servePeers(peers, 70*day)
	s.addToRecipe(peerTable + peers.signLine())
	s.sh("chmod 440 a/tls/tls.key; chmod 640 a/tls/tls.crt; cp -a a/tls before")

	s.tidal(check, fault.Degraded, "4 due")
	s.tidal(renew, fault.OK, "every node serves")
	for _, name := range []string{"tls.crt", "peer.crt"} {
		identity := func(c *x509.Certificate) []any {
			return []any{c.RawSubject, c.RawIssuer, c.DNSNames, c.IPAddresses, c.KeyUsage, c.ExtKeyUsage}
		}
		if !reflect.DeepEqual(identity(s.certificate("before/"+name)), identity(s.certificate("a/loaded/"+name))) {
			t.Errorf("%s has changed its subject, issuer, names or usages", name)
		}
		s.wantFresh("a/loaded/"+name, "b/loaded/"+name)
	}
	s.sh(`test "$(stat -Lc %a a/tls/tls.key a/tls/tls.crt | xargs)" = "440 640"; test ! -L a/tls/bundle.crt; test $(cat a/starts) = a
		cmp before/peer.key a/tls/.tidal/original/peer.key; ! cmp before/tls.key a/tls/tls.key`)
	s.sh("! grep -r PRIVATE renewals rolls")

	s.sh("rm ca.request peers.request")
	s.tidal(renew, fault.OK, "no certificate is due")
	s.sh("test ! -e ca.request; test ! -e peers.request")
	s.tidal(check, fault.OK, `authority +peers +ok`)
	s.tidal(rotate, fault.Refused, "has none of its keys")
}

// Only the last answer is wrong, so the nodes before it must not have got theirs.
func TestWrongAnswerOfTheSignerLeavesEveryNodeUnchanged(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	otherKey := s.newKey().Public()

	for reason, damage := range map[string]func(*x509.Certificate){
		"no certificate for the key":      func(c *x509.Certificate) { c.PublicKey = otherKey },
		`common name is "x"`:              func(c *x509.Certificate) { c.Subject.CommonName = "x" },
		`lacks the names ."localhost"`:    func(c *x509.Certificate) { c.DNSNames = nil },
		`lacks the names ."127.0.0.1"`:    func(c *x509.Certificate) { c.IPAddresses = nil },
		"lacks the usages .serverAuth":    func(c *x509.Certificate) { c.ExtKeyUsage[0] = x509.ExtKeyUsageClientAuth },
		"lacks the key usage":             func(c *x509.Certificate) { c.KeyUsage = x509.KeyUsageKeyEncipherment },
		"certificate of an authority":     func(c *x509.Certificate) { c.IsCA, c.BasicConstraintsValid = true, true },
		"not valid before":                func(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) },
		"so it is due for renewal itself": func(c *x509.Certificate) { c.NotBefore = time.Now().Add(-3 * lifetime) },
	} {
		s.ca.alter.Store(new(func(c *x509.Certificate) {
			if c.Subject.CommonName == "b" {
				damage(c)
			}
		}))
		s.tidal(renew+" --force", fault.Refused, "for node b is wrong: [^\n]*"+reason)
		s.wantUntouched()
	}
}

func TestChangedCertificateNeedsForce(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)

	for reason, change := range map[string]func(*x509.Certificate){
		`subject is "CN=a"`:          func(c *x509.Certificate) { c.Subject.Organization = nil },
		`further names ."more"`:      func(c *x509.Certificate) { c.DNSNames = append(c.DNSNames, "more", c.Subject.CommonName) },
		"further usages .clientAuth": func(c *x509.Certificate) { c.ExtKeyUsage = nil },
		"too short for a daily":      func(c *x509.Certificate) { c.NotAfter = time.Now().Add(day) },
	} {
		s.ca.alter.Store(&change)
		s.tidal(renew, fault.Refused, reason+".*--force")
		s.wantUntouched()
	}
	s.tidal(renew+" --force", fault.OK, "warning: tls.sign has changed.*every node serves")
}

func TestSignerThatFailsLeavesEveryNodeUnchanged(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)

	for line, reason := range map[string]string{
		"sign = 'sleep 600'\nsign_limit = '50ms'":          "did not end within 50ms",
		"sign = 'echo sealed >&2; echo trace >&2; exit 2'": "exit status 2: sealed",
		"sign = 'cat; echo sealed; exit 2'":                "exit status 2: … sealed",
		"sign = 'cat'":                                     "holds no certificate",
	} {
		s.editRecipe(s.ca.signLine(), line)
		s.tidal(renew, fault.Refused, reason)
		s.wantUntouched()
		s.editRecipe(line, s.ca.signLine())
	}
}

func TestEverybodyWhoTrustsThePresentCertificateMustTrustTheNewOne(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.editRecipe(s.ca.signLine(), s.newAuthority("next", nil, 365*day).signLine())

	for _, store := range []string{"a/tls/bundle.crt", "b/tls/bundle.crt", "ca.crt"} {
		s.tidal(renew+" --force node/a", fault.Refused, store+" would refuse it")
		s.sh("cat next.crt >>" + store)
	}
	s.tidal(renew, fault.Refused, "under another root")

	s.sh("for n in a b; do cp next.crt $n/tls/bundle.crt; done")
	s.tidal(renew, fault.Refused, "would accept it, although they refuse the present one")

	s.newAuthority("unrelated", nil, 365*day)
	s.sh("tee ca.crt a/tls/bundle.crt b/tls/bundle.crt <unrelated.crt")
	s.tidal(renew+" --force", fault.Refused, "neither the recipe's ca nor")
	s.wantUntouched()
}

func TestPeersWhoseAuthorityTheRecipeLacksGetNoCertificateOfAnother(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.servePeers(s.newAuthority("peers", nil, 365*day), day)
	s.addToRecipe(peerTable)
	s.editRecipe(`ca_files = ["peer-ca.crt"]`, "")

	s.tidal(check, fault.Failed, "broken.*peer_ca")
	s.tidal(renew+" --all --force", fault.Refused, `node a \(peer\) comes from "CN=peers".*peer_ca`)
	s.wantUntouched()
}

func TestFileWithACertificateAndItsKeyIsNotReplaced(t *testing.T) {
	t.Parallel()
	for _, s := range []*site{newSite(t, 70*day), newTeamSite(t, 70*day).site} {
		s.sh("for n in a b; do cat $n/tls/tls.crt $n/tls/tls.key >$n/tls/both.pem; done")
		s.editRecipe(reloadLine, reloadLine+"\ncert_files = ['tls.crt', 'both.pem']")

		s.tidal(renew, fault.Refused, "both.pem has a private key")
		s.wantUntouched()
	}
}

func TestCertificatesThatWereSignedTogetherAreRenewedTogether(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 60*day-9*time.Minute)
	s.tidal(renew, fault.OK, "no certificate is due")

	s.ca.issue("a/tls/tls", "a", 60*day+time.Minute, x509.ExtKeyUsageServerAuth)
	s.loadAll()
	s.tidal(renew, fault.OK, "has signed for node a.*has signed for node b")
}

func TestRenewedFilesKeepTheirOwner(t *testing.T) {
	t.Parallel()
	if os.Getuid() != 0 {
		t.Skip("only root can give a file to another user")
	}
	s := newTeamSite(t, 70*day)
	s.sh("chown 4711:4712 a/tls/tls.key")

	s.tidal(renew, fault.OK, "")
	s.sh("test $(stat -Lc %u:%g a/tls/tls.key) = 4711:4712")
}

func TestYoungCertificateWithAnExpiredIntermediateIsRenewed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.newAuthority("expired", s.ca, -day).issue("a/tls/tls", "a", day, x509.ExtKeyUsageServerAuth)
	s.sh("cat expired.crt >>a/tls/tls.crt")
	s.loadAll()

	s.tidal(renew, fault.OK, "has signed for node a")
}

func TestIntermediateIsKeptAndWatched(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	intermediate := s.newAuthority("intermediate", s.ca, 80*day)
	intermediate.issue("a/tls/tls", "a", 70*day)
	s.sh("cat intermediate.crt >>a/tls/tls.crt")
	s.loadAll()
	s.editRecipe(s.ca.signLine(), intermediate.signLine())

	s.tidal(renew, fault.Degraded, `certificate of intermediate at \S+ expires in`)
	s.wantFresh("a/loaded/tls.crt")
	s.sh("test $(grep -c BEGIN a/loaded/tls.crt) = 2; test ! -e b/tls/.tidal")
}

func TestRenewalFailsBeforeTheRootExpires(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.issueAll(s.newAuthority("aged", nil, 80*day), day)
	s.sh("cp aged.crt ca.crt")

	s.tidal(renew, fault.Degraded, `have the authority "aged" renewed`)
	s.tidal(check, fault.Degraded, `authority +aged +due.*1 due`)
}

func TestMachineWhoseClockIsBehindGetsNoCertificateFromItsFuture(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.editRecipe(`install = "sh"`, `install = "sed 's/date +%s/date -d -1hour +%s/' | sh"`)

	s.tidal(renew, fault.Refused, "by the clock of node a")
	s.wantUntouched()
}

func TestOneTableForTwoCertificatesIsRefused(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.servePeers(s.ca, 70*day)

	for line, reason := range map[string]string{
		`cert_files = ["tls.crt", "peer.crt"]`:                                                    "different certificates in tls.crt and peer.crt",
		`served = ["{address}", "{peer_address}"]`:                                                `serves a certificate for "CN=peer`,
		`certificates.peer = { served = [], cert_files = ["peer.crt"], key_files = ["tls.key"] }`: `node a and node a \(peer\) share`,
	} {
		s.editRecipe(reloadLine, line)
		s.tidal(renew, fault.Refused, reason)
		s.wantUntouched()
		s.editRecipe(line, reloadLine)
	}
}

func TestPausedDeliveryOfSignedCertificatesGoesOn(t *testing.T) {
	t.Parallel()
	for _, goOn := range []string{renew, "roll resume --cluster db"} {
		t.Run(goOn, func(t *testing.T) {
			t.Parallel()
			s := newTeamSite(t, day)
			s.servePeers(s.ca, day)
			s.editRecipe(reloadLine, `reload = "cp -L {home}/tls/tls.* {home}/loaded"`)
			s.addToRecipe(peerTable)
			s.sh("cp -a a/tls before; cp b/tls/peer.crt .")

			s.tidal(renew+" --all", fault.Paused, "former files are back, and it is ready")
			s.sh("diff -x .tidal before a/tls; diff before a/loaded; test $(stat -c %a renewals/db/staged/* | uniq) = 600")

			s.addToRecipe(reloadLine)
			s.tidal(goOn, fault.OK, "roll 1 is done")
			s.sh("diff -x .tidal b/tls b/loaded; ! cmp peer.crt b/tls/peer.crt")
		})
	}
}

func TestSignedCertificatesWithoutAReloadRestartEachNodeOnce(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.servePeers(s.ca, 70*day)
	s.addToRecipe(peerTable)
	s.editRecipe(reloadLine, "")

	s.tidal(renew, fault.OK, "and a restart")
	s.sh("test $(cat a/starts b/starts) = axbx")
}

func TestNodeThatIsDownGetsFilesOnlyIfItsCertificateHasExpired(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.ca.issue("a/tls/tls", "a", 100*day)
	s.servers["a"].Close()
	s.servers["b"].Close()

	s.tidal(renew, fault.Unreachable, "It has a new one now")
	s.wantFresh("a/tls/tls.crt")
	s.sh("test ! -e b/tls/.tidal; test ! -e a/tls/.tidal/previous")
}

func TestNamedRenewalLeavesTheOthersAndReportsThem(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.tidal(renew+" node/z", fault.Usage, "want one of node/a, node/b")
	s.tidal(renew+" --cert-ttl 30d", fault.Usage, "set the lifetime in the command")

	s.tidal(renew+" node/a", fault.Degraded, `certificate of b at \S+ expires in`)
	s.wantFresh("a/loaded/tls.crt")
}

func TestFilesFromWindowsAndAuthoritiesElsewhereAreRead(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.sh(`ln -s ca.crt linked.crt; sed -i -e 's/$/\r/' -e '1s/^/\xef\xbb\xbf/' a/tls/*.*; cp b/tls/bundle.crt a/tls`)
	s.editRecipe(reloadLine, reloadLine+"\nca_files = ['../../linked.crt']")

	s.tidal(renew, fault.OK, "every node serves")
}

func TestInvalidTablesOfCertificatesAreNamed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	const files = `cert_files = ["x.crt"], key_files = ["x.key"]`

	for line, problem := range map[string]string{
		`certificates.x = { ` + files + ` }`:                          "tls.certificates.x.served is missing",
		`certificates.x = { served = [] }`:                            "needs cert_files and key_files",
		`clients.x = { ` + files + ` }`:                               "tls.clients.x.hosts is missing",
		`clients.x = { hosts = ["a;b"], ` + files + ` }`:              "a shell would interpret",
		`clients.x = { hosts = ["a"], sign = "{no}", ` + files + ` }`: "tls.clients.x.sign has the placeholder",
		`clients.x = { host = "a" }`:                                  "host",
	} {
		s.editRecipe(reloadLine, line)
		s.tidal(renew, fault.Config, problem)
		s.editRecipe(line, reloadLine)
	}
}

// leaveUnconfirmed installs and loads new files at node a, and then loses the connection to it.
func (s *teamSite) leaveUnconfirmed() {
	const cutOff = `install = 'cat >{home}/script; ! grep -qx -e confirm -e restore {home}/script && sh <{home}/script'`
	s.editRecipe(`install = "sh"`, cutOff)
	s.tidal(renew+" node/a", fault.Paused, "tls.install failed")
	s.editRecipe(cutOff, `install = "sh"`)
}

func TestLateUndoPutsNoExpiredCertificateBack(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 100*day)
	s.leaveUnconfirmed()

	s.editRecipe(reloadLine, `reload = "false"`)
	s.tidal(renew, fault.Paused, "has expired, and does not return")
	s.wantFresh("a/tls/tls.crt")
}

func TestUndoReturnsToFilesThatWereReplacedByHandSinceAKill(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.leaveUnconfirmed()
	s.ca.issue("a/tls/tls", "a", day)
	s.loadAll()

	s.editRecipe(reloadLine, `reload = "false"`)
	s.tidal(renew+" node/a", fault.Paused, "former files are back")
	s.sh("diff -x .tidal a/tls a/loaded")
}
