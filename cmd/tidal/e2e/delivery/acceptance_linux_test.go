package delivery_test

import (
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// useIntermediate gives the nodes certificates of an intermediate authority, with their chain.
func (s *teamSite) useIntermediate(name string, usages ...x509.ExtKeyUsage) *teamAuthority {
	intermediate := s.newAuthority(name, s.ca, 200*day)
	for _, id := range []string{"a", "b"} {
		intermediate.issue(id+"/tls/tls", id, 70*day, usages...)
		s.sh(fmt.Sprintf("cat %s.crt >>%s/tls/tls.crt", name, id))
	}
	s.loadAll()
	return intermediate
}

// reissue writes FILE with another certificate for the authority's key.
func (a *teamAuthority) reissue(file string, parent *teamAuthority, change func(*x509.Certificate)) {
	template := *a.certificate
	template.SerialNumber = nil
	template.AuthorityKeyId = nil
	change(&template)

	reissued, err := parent.sign(&template)
	a.site.must(err)
	a.site.write(file, string(certrules.EncodePEM(reissued)))
}

func lastingFor(left time.Duration) func(*x509.Certificate) {
	return func(c *x509.Certificate) { c.NotAfter = time.Now().Add(left) }
}

// wantChain requires that a file has one certificate, followed by the contents of these files.
func (s *site) wantChain(name string, authorities ...string) {
	s.t.Helper()
	want := string(certrules.EncodePEM(s.certificate(name)))
	for _, authority := range authorities {
		want += s.read(authority)
	}
	if got := s.read(name); got != want {
		s.t.Fatalf("%s has %d certificates, and not one followed by %q", name, strings.Count(got, "BEGIN"), authorities)
	}
}

func TestNodesGetNoCertificateOfAnAuthorityThatTheyHaveNotLoaded(t *testing.T) {
	t.Parallel()
	for reason, usages := range map[string][]x509.ExtKeyUsage{
		"admits the present certificate of node a, and refuses its new one": nil,
		"trusts the authority of the present certificate of node a":         {x509.ExtKeyUsageServerAuth},
	} {
		s := newTeamSite(t, day)
		s.useIntermediate("first", usages...).issue("operator", "operator", day)
		s.editRecipe(s.ca.signLine(), s.newAuthority("second", s.ca, 300*day).signLine())
		s.sh("for n in a b; do cp first.crt $n/loaded/bundle.crt; cat first.crt second.crt >$n/tls/bundle.crt; done")

		s.tidal(renew, fault.Refused, reason+".*after `tidal roll --cluster db`")
		s.wantUntouched()
		s.sh("test -z \"$(find renewals -path '*/staged/*' -o -path '*/asked/*')\"")
	}
}

func TestRotationGivesNoNodeACertificateThatAPeerHasStoppedTrusting(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.sh("cp certs/bundle.crt first.crt")
	s.tidal(rotate, fault.Paused, "phase trust is complete")

	s.editRecipe(reloadLine, `reload = "{load} && cp {home}/../first.crt {home}/loaded/bundle.crt"`)
	s.tidal(rotate+" --clients-ready issue", fault.Paused, "former files are back")
	s.sh("! cmp certs/nodes/b/tls.crt b/tls/tls.crt")
}

// admitClientsOfAnotherAuthority lets the running nodes admit the client app, whose authority their files lack.
func admitClientsOfAnotherAuthority(t *testing.T) *teamSite {
	t.Helper()
	s := newTeamSite(t, 70*day)
	apps := s.newAuthority("apps", nil, 365*day)
	apps.issue("a/tls/app", "app", day)
	apps.issue("b/tls/app", "app", day)
	s.addToRecipe(clientTable)
	s.sh("for n in a b; do cat apps.crt >>$n/loaded/bundle.crt; done; cat ?/tls/tls.crt >before")
	return s
}

func TestNodeIsNotReloadedIfItsFilesWouldLockOutAClient(t *testing.T) {
	t.Parallel()
	s := admitClientsOfAnotherAuthority(t)

	s.tidal(renew, fault.Paused, "none of its ca_files trusts .CN=apps")
	s.wantUntouched()

	s.sh("for n in a b; do cat apps.crt >>$n/tls/bundle.crt; done")
	s.tidal(renew, fault.OK, "")
}

func TestNodeThatLocksOutAClientIsUndoneAndHoldsUpTheRoll(t *testing.T) {
	t.Parallel()
	s := admitClientsOfAnotherAuthority(t)
	s.sh("for n in a b; do cat apps.crt >>$n/tls/bundle.crt; done")
	const harmfulReload = `reload = "{load} && cp {home}/../ca.crt {home}/loaded/bundle.crt"`
	s.editRecipe(reloadLine, harmfulReload)

	s.tidal(renew, fault.Paused, "former files are back, but [^\n]*no longer admits the certificate of client app")
	s.tidal(renew, fault.Paused, "no longer admits the certificate of client app.*mend that and reload the node")
	s.sh("cat ?/tls/tls.crt | cmp - before; cmp b/tls/bundle.crt b/loaded/bundle.crt")

	s.editRecipe(harmfulReload, reloadLine)
	s.loadAll()
	s.tidal(renew, fault.OK, "")
}

func TestLoneCertificateGetsTheChainOfANewIssuer(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.useIntermediate("first")
	s.editRecipe(s.ca.signLine(), s.newAuthority("second", s.ca, 300*day).signLine()+"\ncert_files = ['lone.crt', 'tls.crt']")
	s.sh("for n in a b; do sed /END/q $n/tls/tls.crt >$n/tls/lone.crt; done; cat first.crt second.crt | tee -a ca.crt ?/tls/bundle.crt")

	s.tidal(renew, fault.OK, "")
	s.wantChain("b/tls/lone.crt", "second.crt")
}

func TestNodeThatServesNoChainAfterItsReloadIsUndone(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.editRecipe(s.ca.signLine(), s.useIntermediate("first").signLine())
	s.sh("cat first.crt >>ca.crt")
	s.editRecipe(reloadLine, `reload = "{load} && sed -i /END/q {home}/loaded/tls.crt"`)

	s.tidal(renew, fault.Paused, "no longer serves its intermediate authority")
}

func TestChainIsCompletedWithANewIntermediateOrRefused(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.useIntermediate("first")
	s.editRecipe(s.ca.signLine(), s.newAuthority("second", s.ca, 300*day).signLine())

	s.tidal(renew+" --force", fault.Refused, "the signer must print the chain")
	s.wantUntouched()

	s.sh("cat first.crt second.crt | tee -a ca.crt a/tls/bundle.crt b/tls/bundle.crt")
	s.tidal(renew, fault.OK, "")
	s.wantChain("a/loaded/tls.crt", "second.crt")
}

func TestEachFileKeepsItsChainWithTheNewestIntermediate(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	first := s.useIntermediate("first")
	first.reissue("renewed.crt", s.ca, lastingFor(300*day))
	s.editRecipe(s.ca.signLine(), first.signLine()+"\ncert_files = ['lone.crt', 'tls.crt']")
	s.sh("for n in a b; do sed /END/q $n/tls/tls.crt >$n/tls/lone.crt; done; cat renewed.crt >>ca.crt")

	s.tidal(renew, fault.OK, "")
	s.wantChain("b/tls/lone.crt")
	s.wantChain("b/tls/tls.crt", "renewed.crt")
}

func TestChainKeepsTheCrossSignatureOfAnOlderRoot(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.reissue("cross.crt", s.newAuthority("older", nil, 250*day), lastingFor(250*day))
	s.editRecipe(s.ca.signLine(), s.useIntermediate("first").signLine())
	s.sh("cat cross.crt | tee -a a/tls/tls.crt b/tls/tls.crt")
	s.loadAll()

	s.tidal(renew, fault.OK, "")
	s.wantChain("a/tls/tls.crt", "first.crt", "cross.crt")
}

func TestIntermediateThatForbidsClientsIsRefused(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.useIntermediate("first")
	second := s.newAuthority("second", s.ca, 300*day)
	second.reissue("second.crt", s.ca, func(c *x509.Certificate) { c.ExtKeyUsage = []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth} })
	s.editRecipe(s.ca.signLine(), strings.TrimSuffix(second.signLine(), `"`)+" "+s.path("second.crt")+`"`)

	s.tidal(renew+" --force", fault.Refused, "would refuse it: [^\n]*incompatible key usage")
	s.wantUntouched()
}

func TestRenewalWarnsOfAnAuthorityThatEndsFirstAndSaysWhereItsSuccessorGoes(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	first := s.useIntermediate("first")
	first.reissue("first.crt", s.ca, lastingFor(30*day))
	s.sh("for n in a b; do sed -i /END/q $n/tls/tls.crt; cat first.crt >>$n/tls/tls.crt; done")
	s.loadAll()
	s.editRecipe(s.ca.signLine(), first.signLine())

	s.tidal(renew, fault.Degraded, `outlives its authority "first".*tls.sign must print the renewed intermediate`)
}

func TestRootThatWasRenewedInTheFilesIsReloaded(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.reissue("ending.crt", s.ca, lastingFor(30*day))
	s.sh("for n in a b; do cp ending.crt $n/tls/bundle.crt; done")
	s.loadAll()
	s.tidal(renew, fault.Degraded, "no certificate is due")

	s.sh("for n in a b; do cp ca.crt $n/tls/bundle.crt; done")
	s.tidal(check, fault.Degraded, "the process of node a.*renews and reloads them")
	s.tidal(renew, fault.OK, "has signed for node b")
	s.sh("cmp ca.crt a/loaded/bundle.crt; cmp ca.crt b/loaded/bundle.crt")
}

func TestBundleOfASystemIsRead(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.write("a/tls/bundle.crt", strings.Repeat(s.read("ca.crt"), 300))

	s.tidal(check, fault.OK, "")
}

func TestLinkIsNotBlamedOnASilentServer(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.sh("ln -sf ../loaded/tls.key a/tls/tls.key")

	s.tidal(check, fault.Degraded, "unusable.*certificates: 1 in files that tidal cannot renew\nhint: mend that file")
}

func TestRenewalWarnsOfAShorterLifeAndOfAReorderedSubject(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.alter.Store(new(func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(lifetime / 3)
		c.Subject.ExtraNames = slices.Clone(c.Subject.Names)
		slices.Reverse(c.Subject.ExtraNames)
	}))

	s.tidal(renew+" node/a", fault.OK, "less than half as long.*its subject in another order")
}
