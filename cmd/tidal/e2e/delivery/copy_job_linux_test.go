package delivery_test

import (
	"os"
	"regexp"
	"testing"

	"tidal/node/kit/fault"
)

// newSiteWithCopiedClient returns a site whose client admin is about to expire, and gets its files from the operator.
func newSiteWithCopiedClient(t *testing.T) *site {
	t.Helper()
	s := newSite(t, 70*day)
	s.tidal("certs issue client --dir "+s.path("certs")+" probe=reader", fault.OK, "")
	s.editRecipe("clients/admin", "clients/probe")
	return s
}

// newSiteWithForeignClient returns a site whose client admin is about to expire, and gets no certificate from the folder.
func newSiteWithForeignClient(t *testing.T) *site {
	t.Helper()
	s := newSiteWithCopiedClient(t)
	s.sh("mkdir certs/confirmed; cp certs/clients/admin/tls.crt certs/confirmed/admin.crt; rm -r certs/clients/admin")
	return s
}

const (
	warningOfCopy   = `warning: the certificate of admin at \S+ expires in.*certs confirm admin --cluster db`
	unconfirmedCopy = `note: admin: copy the files .*certs confirm admin --cluster db`
)

func TestCopyThatNobodyHasConfirmedFailsOnlyTheCheck(t *testing.T) {
	t.Parallel()
	s := newSiteWithCopiedClient(t)

	// The second run finds the folder as release 0.7.0 leaves it, with a record that nobody has confirmed.
	for range 2 {
		s.tidal(renew, fault.OK, unconfirmedCopy)
	}
	s.tidal(check, fault.Degraded, `client +admin +not confirmed`)

	s.tidal("certs issue client --dir "+s.path("certs")+" other=reader", fault.OK, "")
	s.tidal(confirm+"other", fault.OK, "from now on")
	s.tidal(renew, fault.OK, unconfirmedCopy)
}

func TestRenewalFailsForAForeignClientOnceTheRecipeDeliversAClient(t *testing.T) {
	t.Parallel()
	s := newSiteWithCopiedClient(t)
	s.addClientOfFolder()
	s.sh("mkdir certs/confirmed; cp certs/clients/admin/tls.crt certs/confirmed/admin.crt; rm -r certs/clients/admin")
	s.editRecipe("clients.admin", "clients.probe")
	s.sh("for n in a b; do for part in crt key; do cp certs/clients/probe/tls.$part $n/tls/app.$part; done; done")

	s.tidal(renew, fault.Degraded, `certificate of admin at \S+ expires in`)
}

func TestRecordOfAnotherClientsCertificateCountsAsAConfirmation(t *testing.T) {
	t.Parallel()
	s := newSiteWithForeignClient(t)
	s.tidal(renew, fault.OK, warningOfCopy)
	s.sh("cp certs/clients/probe/tls.crt certs/confirmed/web.crt") // Release 0.7.0 wrote no more for --file.

	s.tidal(renew, fault.Degraded, `certificate of admin at \S+ expires in`)
}

func TestRotationAndRetiredClientsDoNotCountAsAConfirmation(t *testing.T) {
	t.Parallel()
	s := newSiteWithCopiedClient(t)
	s.tidal(renew, fault.OK, unconfirmedCopy)
	s.sh("cp certs/confirmed/admin.crt former.crt")

	s.tidal(rotate, fault.Paused, "--clients-ready issue")
	s.tidal(rotate+" --clients-ready issue --clients-ready drop", fault.OK, "the rotation is done")
	s.sh("rm -r certs/clients/admin; cp former.crt certs/confirmed/admin.crt")
	s.tidal(renew, fault.OK, warningOfCopy)
}

func TestRenewalOnlyWarnsOfOtherFindingsThatTheCopyJobDidNotKnow(t *testing.T) {
	t.Parallel()
	s := newSiteWithCopiedClient(t)
	s.tidal(renew+" admin", fault.OK, `warning: the certificate of a at \S+ expires in`)

	s.write("certs/confirmed/admin.crt", "damaged")
	s.tidal(renew, fault.OK, "warning: .*admin.crt")
	s.tidal(check, fault.Degraded, "admin.crt")
}

func TestRenewalFailsForAServedCertificateEvenBeforeAClientIsConfirmed(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)

	// Node a returns to its former certificate after the roll has finished it.
	s.sh("cp -r a/loaded former")
	s.editRecipe(reloadLine, `reload = "{load}; test {node} = a || cp {home}/../former/* {home}/../a/loaded"`)

	s.tidal(renew, fault.Degraded, `tidal: the certificate of a at \S+ expires in`)
}

// systemd skips a second ExecStart after a failure, but runs ExecStopPost in any case.
func TestTimersUnitChecksEvenAfterAFailedRenewal(t *testing.T) {
	t.Parallel()
	unit, err := os.ReadFile("../../../../examples/systemd/tidal-certs@.service")
	if err != nil {
		t.Fatal(err)
	}

	for _, line := range []string{"ExecStart=/usr/bin/tidal certs renew", "ExecStopPost=/usr/bin/tidal certs check"} {
		if !regexp.MustCompile("(?m)^" + line + " --cluster %i$").Match(unit) {
			t.Errorf("the unit lacks %s", line)
		}
	}
}
