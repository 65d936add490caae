package delivery_test

import (
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// prolong gives the authority a later end, with the same key, and replaces its file everywhere.
func (a *teamAuthority) prolong(left time.Duration) {
	template := *a.certificate
	template.NotAfter = time.Now().Add(left)
	prolonged, err := a.sign(&template)
	a.site.must(err)

	for _, name := range []string{"ca.crt", "a/tls/bundle.crt", "b/tls/bundle.crt"} {
		a.site.write(name, string(certrules.EncodePEM(prolonged)))
	}
}

func TestAuthorityThatAProcessHasLoadedIsWatchedUntilItsRestart(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	aged := s.newAuthority("aged", nil, 80*day)
	s.issueAll(aged, day)
	s.sh("cp aged.crt ca.crt")
	s.editRecipe(reloadLine, reloadLine+"\nrestart_for_trust = true")
	s.tidal(renew, fault.Degraded, "restart the nodes with `tidal roll --cluster db` before it expires")

	aged.prolong(3650 * day)
	s.tidal(renew, fault.Degraded, "aged at the process of node a expires in.*restart them")

	s.sh("printf x >>a/starts")
	s.tidal(check, fault.Degraded, "due .*the process of node b")

	s.sh("printf x >>b/starts")
	s.tidal(renew, fault.OK, "")
}

func TestNodeThatRefusesTheRecipesCertificateIsNotFine(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.sh("cp certs/bundle.crt b/loaded")

	s.tidal(check, fault.Failed, `served +b +broken.*refuses the recipe's client certificate`)
	s.tidal(renew, fault.Degraded, "refuses the recipe's client certificate")
}

func TestCheckNamesTheCertificatesThatTheRecipeLacks(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.issue("a/tls/outgoing", "a", day)
	s.ca.issue("b/tls/outgoing", "b", day)
	s.tidal(check, fault.OK, `nothing watches the certificates in \["outgoing.crt"\]`)

	s.addToRecipe("[clusters.db.tls.certificates.outgoing]\nserved = []\ncert_files = ['outgoing.crt']\nkey_files = ['outgoing.key']")
	if output := s.tidal(check, fault.OK, `file +a +ok`); strings.Contains(output, "nothing watches") {
		t.Errorf("the recipe names every file:\n%s", output)
	}
}

func TestLoadedAuthorityStaysWatchedWhenTheRecipeIsConverted(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	aged := s.newAuthority("aged", nil, 80*day)
	s.issueAll(aged, day)
	s.sh("cp aged.crt ca.crt; printf 1.79909169504e+09 >a/starts")
	s.editRecipe(reloadLine, reloadLine+"\nrestart_for_trust = true")
	s.tidal(renew, fault.Degraded, "before it expires")

	aged.prolong(3650 * day)
	s.sh("printf 1799091695.04 >a/starts; printf x >>b/starts")
	s.tidal(renew, fault.Degraded, "aged at the process of node a expires in")
}
