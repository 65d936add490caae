package delivery_test

import (
	"fmt"
	"testing"
	"time"

	"tidal/node/kit/fault"
)

const confirm = "certs confirm --cluster db "

func (s *teamSite) addClient(age time.Duration) {
	s.ca.issue("a/tls/app", "", age)
	s.ca.issue("b/tls/app", "", age)
	s.addToRecipe(clientTable)
}

// addClientOfFolder delivers the folder's client admin to the files of clientTable.
func (s *site) addClientOfFolder() {
	s.sh("for n in a b; do for part in crt key; do cp certs/clients/admin/tls.$part $n/tls/app.$part; done; cp certs/bundle.crt $n/tls/app.ca; done")
	s.addToRecipe(clientTable + `ca_files = ["app.ca"]`)
	s.editRecipe("clients.app", "clients.admin")
}

func TestClientWhoseReloadFailsKeepsItsFilesOnAllMachines(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.addClient(70 * day)
	s.sh("touch a/app-fails; cat ?/tls/app.* >before")

	s.tidal(renew, fault.Degraded, "tls.reload failed for client app on a.*former files are back")
	s.sh("cat ?/tls/app.* | cmp - before; rm a/app-fails")
	s.sh("test -z \"$(grep -rl PRIVATE renewals)\"")
	s.tidal(check, fault.Degraded, `client +app +due.*: 2 due`)

	s.tidal(renew, fault.OK, "client app on b has its new files")
	s.wantFresh("a/loaded/app.crt", "b/loaded/app.crt")
}

func TestClientThatCannotBeReadIsUnknown(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.addClient(day)
	s.editRecipe(`hosts = ["a", "b"]`, "hosts = ['a', 'web']\ninstall = 'test {node} = a && sh'")

	s.tidal(renew, fault.Degraded, "tls.install failed for client app on web")
	s.tidal(check, fault.Degraded, `client +app +no answer`)
}

func TestClientGetsNoCertificateThatARunningNodeRefuses(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.addClient(70 * day)
	s.sh("cp certs/bundle.crt b/loaded")

	s.tidal(renew, fault.Refused, "node b does not admit the new certificate of client app")
	s.wantUntouched()
}

func TestCertificateOfTheRecipeIsWatchedAndCanBeRenewed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.ca.issue("operator", "operator", 100*day)
	s.tidal(renew, fault.Degraded, "operator.crt has expired.*name it in tls.clients")
	s.wantFresh("a/loaded/tls.crt")

	s.addToRecipe(fmt.Sprintf("[clusters.db.tls.clients.tidal]\nhosts = ['localhost']\ndir = %q\ncert_files = ['operator.crt']\nkey_files = ['operator.key']", s.dir))
	s.tidal(renew, fault.OK, "client tidal on localhost has its new files")
	s.tidal(check, fault.OK, "")
}

func TestClientsFormerCertificateIsReportedUntilTheNewOneIsConfirmed(t *testing.T) {
	t.Parallel()
	s := newSiteWithCopiedClient(t)
	s.tidal(confirm+"admin", fault.OK, "is due")

	for range 2 {
		s.tidal(renew, fault.OK, unconfirmedCopy)
	}
	s.wantDelivered(0)
	s.tidal(check, fault.Degraded, `client +admin +not confirmed`)
	s.tidal(confirm+"--retired admin", fault.Refused, "still has a certificate")

	s.tidal(confirm+"admin", fault.OK, "expires on")
	s.tidal(renew, fault.OK, "")
	s.tidal(check, fault.OK, `client +admin +ok`)
}

func TestClientOfATeamsAuthorityIsWatchedOnceItIsConfirmed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.issue("web", "web", 100*day)
	s.tidal(confirm+"web", fault.Usage, "--file")
	s.tidal(confirm+"--file "+s.path("web.crt")+" ../web", fault.Usage, "no name of a client")

	s.tidal(confirm+"--file "+s.path("ca.crt")+" web", fault.Refused, "no client")
	s.tidal(confirm+"--file "+s.path("a/tls/tls.crt")+" web", fault.Refused, "no client")
	s.tidal(confirm+"--file "+s.path("operator.crt")+" web", fault.OK, "")

	s.tidal(confirm+"--file "+s.path("web.crt")+" web", fault.OK, `had a certificate for "CN=operator.*is expired`)
	s.tidal(check, fault.Failed, `client +web +expired`)
	s.tidal(renew, fault.Degraded, "give client web a new certificate")

	s.tidal(confirm+"--retired web", fault.OK, "no longer watched")
	s.tidal(renew, fault.OK, "")
}

func TestRotationTakesTheRecipesClientsAlong(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.addClientOfFolder()
	s.tidal("certs issue client --dir "+s.path("certs")+" other=reader", fault.OK, "")

	s.tidal(rotate, fault.Paused, "--clients-ready issue")
	s.sh("cmp certs/bundle.crt b/loaded/app.ca")
	s.tidal(rotate+" --clients-ready issue --clients-ready drop", fault.OK, "the rotation is done")
	s.sh("cmp certs/bundle.crt b/loaded/app.ca; cmp certs/clients/admin/tls.crt b/loaded/app.crt")
	if s.serial("certs/confirmed/other.crt") != s.serial("certs/clients/other/tls.crt") {
		t.Error("the phase drop has not confirmed the other client")
	}
}

func TestClientDoesNotGetTheCertificateOfAnother(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.addClientOfFolder()
	s.tidal("certs issue client --dir "+s.path("certs")+" other=reader", fault.OK, "")

	s.sh("cp certs/clients/other/tls.crt b/tls/app.crt")
	s.tidal(renew, fault.Refused, `has the certificate of "other", and would get that of "admin"`)
	s.tidal(check, fault.Degraded, `client +admin +differs`)

	s.newAuthority("ca", nil, 365*day).issue("b/tls/app", "", day)
	s.tidal(renew, fault.Refused, "--no-common-name")
	s.wantUntouched()
}
