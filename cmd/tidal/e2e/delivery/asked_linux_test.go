package delivery_test

import (
	"testing"

	"tidal/node/kit/fault"
)

const noKeyWaits = `test -z "$(grep -rl PRIVATE renewals)"`

// failFirstLoginOfB makes one login fail, as ssh does at a busy sshd.
func (s *site) failFirstLoginOfB() {
	s.editRecipe(`install = "sh"`, `install = "! rm {home}/busy 2>/dev/null && sh"`)
	s.sh("touch b/busy; cp b/tls/tls.crt former.crt")
}

func TestNodeWhoseFirstLoginFailsIsNamedAndRenewedByTheNextCommand(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.failFirstLoginOfB()

	s.tidal(renew+" node/b", fault.Degraded, "node b was to be renewed, and is not")
	s.tidal(renew, fault.OK, "has signed for node b")
	s.tidal(renew, fault.OK, "no certificate is due")
}

func TestTimerThatCouldNotReadANodeFails(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.failFirstLoginOfB()

	s.tidal(renew, fault.Degraded, "tls.install failed for node b")
}

func TestResumedRollNamesTheNodeThatItLacksAndLeavesNoKey(t *testing.T) {
	t.Parallel()
	for _, s := range []*site{newTeamSite(t, day).site, newSite(t, day)} {
		s.failFirstLoginOfB()
		s.editRecipe(reloadLine, `reload = "false"`)
		s.tidal(renew+" --all", fault.Paused, "")

		s.editRecipe(`reload = "false"`, reloadLine)
		s.tidal("roll resume --cluster db", fault.Degraded, "roll 1 is done.*node b (was to be renewed|has not got its new files)")
		s.sh(noKeyWaits)
	}
}

func TestAbortLeavesNoKeyAndForgetsWhatWasAsked(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)
	s.editRecipe(reloadLine, `reload = "false"`)
	s.tidal(renew+" --all", fault.Paused, "")

	s.tidal("roll abort --cluster db", fault.OK, "")
	s.sh(noKeyWaits)
	s.tidal(renew, fault.OK, "no certificate is due")
}

func TestDryRunShowsWhatIsDueAndTriesTheLogins(t *testing.T) {
	t.Parallel()
	for _, s := range []*site{newTeamSite(t, 70*day).site, newSite(t, 70*day)} {
		s.failFirstLoginOfB()
		s.sh("cp -a certs before")

		s.tidal(renew+" --dry-run", fault.Degraded, `node a +renew.*node b +unknown.*tls.install failed for node b`)
		s.tidal(renew+" --dry-run node/b", fault.OK, `node a +keep.*node b +renew`)
		s.tidal("certs renew --dry-run --no-delivery --dir "+s.path("certs")+" node/a", fault.OK, `node/a +renew.*node/b +keep`)
		s.wantUntouched()
		s.sh("diff -r certs before; test ! -e renewals; test ! -e ca.request")
	}
}

func TestRenewalDeliversToTheCurrentContext(t *testing.T) {
	t.Parallel()
	team := newTeamSite(t, day)
	team.editRecipe("version = 1", "version = 1\ncurrent = 'db'")
	team.tidal("certs renew", fault.OK, "every node serves")

	own := newSite(t, 70*day)
	own.editRecipe("version = 1", "version = 1\ncurrent = 'db'")
	own.tidal("certs renew --no-delivery", fault.OK, "renewed")
	own.wantUntouched()
	own.tidal("certs renew", fault.OK, "every node serves")
}

func TestLinksOfAReleaseBecomePlainAlthoughNothingIsDue(t *testing.T) {
	t.Parallel()
	s := newSite(t, day)
	s.sh(`cd a/tls; mkdir -p .tidal/files.a; ln -s files.a .tidal/current
		for name in *; do mv $name .tidal/files.a; ln -s .tidal/current/$name $name; done`)

	s.tidal(renew, fault.OK, "no certificate is due")
	s.wantDelivered(0)
}

func TestNodeWhoseNewFilesAreUnconfirmedDoesNotCountAsRenewed(t *testing.T) {
	t.Parallel()
	s := newTeamSite(t, day)

	// The reload of the last node leaves the first one as a lost confirmation would.
	loseConfirmation := "cp -a " + s.path("a/tls/.tidal/original") + " " + s.path("a/tls/.tidal/previous")
	s.editRecipe(reloadLine, `reload = "{load} && if [ {node} = b ]; then `+loseConfirmation+`; fi"`)

	s.tidal(renew+" --all", fault.Degraded, "node a was to be renewed, and is not")
}
