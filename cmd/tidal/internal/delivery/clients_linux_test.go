package delivery_test

import (
	"fmt"
	"testing"
	"time"

	"tidal/cmd/tidal/internal/shell"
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

	s.tidal(renew, shell.ExitDegraded, "tls.reload failed for client app on a.*former files are back")
	s.sh("cat ?/tls/app.* | cmp - before; rm a/app-fails")
	s.sh("test -z \"$(grep -rl PRIVATE renewals)\"")
	s.tidal(check, shell.ExitDegraded, `client +app +due.*: 2 due`)

	s.tidal(renew, shell.ExitOK, "client app on b has its new files")
	s.wantFresh("a/loaded/app.crt", "b/loaded/app.crt")
}

func TestClientThatCannotBeReadIsUnknown(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.addClient(day)
	s.editRecipe(`hosts = ["a", "b"]`, "hosts = ['a', 'web']\ninstall = 'test {node} = a && sh'")

	s.tidal(renew, shell.ExitDegraded, "tls.install failed for client app on web")
	s.tidal(check, shell.ExitDegraded, `client +app +no answer`)
}

func TestClientGetsNoCertificateThatARunningNodeRefuses(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.addClient(70 * day)
	s.sh("cp certs/bundle.crt b/loaded")

	s.tidal(renew, shell.ExitRefused, "node b does not admit the new certificate of client app")
	s.wantUntouched()
}

func TestCertificateOfTheRecipeIsWatchedAndCanBeRenewed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, 70*day)
	s.ca.issue("operator", "operator", 100*day)
	s.tidal(renew, shell.ExitDegraded, "operator.crt has expired.*name it in tls.clients")
	s.wantFresh("a/loaded/tls.crt")

	s.addToRecipe(fmt.Sprintf("[clusters.db.tls.clients.tidal]\nhosts = ['localhost']\ndir = %q\ncert_files = ['operator.crt']\nkey_files = ['operator.key']", s.dir))
	s.tidal(renew, shell.ExitOK, "client tidal on localhost has its new files")
	s.tidal(check, shell.ExitOK, "")
}

func TestClientsFormerCertificateIsReportedUntilTheNewOneIsConfirmed(t *testing.T) {
	t.Parallel()
	s := newSiteWithCopiedClient(t)
	s.tidal(confirm+"admin", shell.ExitOK, "is due")

	for range 2 {
		s.tidal(renew, shell.ExitOK, unconfirmedCopy)
	}
	s.wantDelivered(0)
	s.tidal(check, shell.ExitDegraded, `client +admin +not confirmed`)
	s.tidal(confirm+"--retired admin", shell.ExitRefused, "still has a certificate")

	s.tidal(confirm+"admin", shell.ExitOK, "expires on")
	s.tidal(renew, shell.ExitOK, "")
	s.tidal(check, shell.ExitOK, `client +admin +ok`)
}

func TestClientOfATeamsAuthorityIsWatchedOnceItIsConfirmed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.ca.issue("web", "web", 100*day)
	s.tidal(confirm+"web", shell.ExitUsage, "--file")
	s.tidal(confirm+"--file "+s.path("web.crt")+" ../web", shell.ExitUsage, "no name of a client")

	s.tidal(confirm+"--file "+s.path("ca.crt")+" web", shell.ExitRefused, "no client")
	s.tidal(confirm+"--file "+s.path("a/tls/tls.crt")+" web", shell.ExitRefused, "no client")
	s.tidal(confirm+"--file "+s.path("operator.crt")+" web", shell.ExitOK, "")

	s.tidal(confirm+"--file "+s.path("web.crt")+" web", shell.ExitOK, `had a certificate for "CN=operator.*is expired`)
	s.tidal(check, shell.ExitFailed, `client +web +expired`)
	s.tidal(renew, shell.ExitDegraded, "give client web a new certificate")

	s.tidal(confirm+"--retired web", shell.ExitOK, "no longer watched")
	s.tidal(renew, shell.ExitOK, "")
}

func TestRotationTakesTheRecipesClientsAlong(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.addClientOfFolder()
	s.tidal("certs issue client --dir "+s.path("certs")+" other=reader", shell.ExitOK, "")

	s.tidal(rotate, shell.ExitPaused, "--clients-ready issue")
	s.sh("cmp certs/bundle.crt b/loaded/app.ca")
	s.tidal(rotate+" --clients-ready issue --clients-ready drop", shell.ExitOK, "the rotation is done")
	s.sh("cmp certs/bundle.crt b/loaded/app.ca; cmp certs/clients/admin/tls.crt b/loaded/app.crt")
	if s.serial("certs/confirmed/other.crt") != s.serial("certs/clients/other/tls.crt") {
		t.Error("the phase drop has not confirmed the other client")
	}
}

func TestClientDoesNotGetTheCertificateOfAnother(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.addClientOfFolder()
	s.tidal("certs issue client --dir "+s.path("certs")+" other=reader", shell.ExitOK, "")

	s.sh("cp certs/clients/other/tls.crt b/tls/app.crt")
	s.tidal(renew, shell.ExitRefused, `has the certificate of "other", and would get that of "admin"`)
	s.tidal(check, shell.ExitDegraded, `client +admin +differs`)

	s.newAuthority("ca", nil, 365*day).issue("b/tls/app", "", day)
	s.tidal(renew, shell.ExitRefused, "--no-common-name")
	s.wantUntouched()
}
