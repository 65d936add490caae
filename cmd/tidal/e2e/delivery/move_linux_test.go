package delivery_test

import (
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/fault"
)

const peerFileLines = "\ncert_files = ['tls.crt', 'peer.crt']\nkey_files = ['tls.key', 'peer.key']"

// newMovingSite has a team's certificates, and a recipe for the move to the folder certs.
func newMovingSite(t *testing.T, age time.Duration) *teamSite {
	t.Helper()
	s := &teamSite{site: newSite(t, 0)}
	s.ca = s.newAuthority("ca", nil, 365*day)
	s.issueAll(s.ca, age)
	s.sh("cat ca.crt >>certs/bundle.crt")
	s.editRecipe("certs/clients/admin/tls", "operator")
	return s
}

func (s *site) wantMoveRefused(reason string) {
	s.t.Helper()
	s.tidal(rotate, fault.Refused, reason+".*tls.sign")
	s.wantUntouched()
	s.sh("test ! -e certs/delivery.json")
}

func TestMoveDoesNotMergeTheAuthoritiesOfPeersAndClients(t *testing.T) {
	t.Parallel()
	s := newMovingSite(t, day)
	s.servePeers(s.newAuthority("peers", nil, 365*day), day)

	const bothAuthorities = "\nca_files = ['bundle.crt', 'peer-ca.crt']"
	s.editRecipe(reloadLine, reloadLine+peerFileLines+bothAuthorities)
	s.wantMoveRefused("different authorities in bundle.crt and peer-ca.crt")

	s.editRecipe(bothAuthorities, "\nserved = ['{address}', '{peer_address}']")
	s.wantMoveRefused("refuses the recipe's client certificate")
}

func TestMoveNeedsTheFilesOfEveryPort(t *testing.T) {
	t.Parallel()
	s := newMovingSite(t, day)
	s.servePeers(s.ca, day)
	s.editRecipe(reloadLine, "served = ['{address}', '{peer_address}']")

	s.wantMoveRefused("in none of tls.cert_files")
}

func TestMoveRestartsNoNodeWithAnExpiredCertificate(t *testing.T) {
	t.Parallel()
	s := newMovingSite(t, 100*day)
	s.wantMoveRefused("has expired")

	s.leaveRotationAt(`"phase":"trust","adopts":true`)
	s.tidal(rotate, fault.Refused, "restart no node.*tls.sign. Remove that key again")
	s.wantUntouched()

	s.editRecipe(reloadLine, reloadLine+"\n"+s.ca.signLine())
	s.tidal(renew, fault.OK, "")
	s.editRecipe(s.ca.signLine(), "")
	s.tidal(rotate, fault.Paused, "phase trust is complete")
}

func TestMoveThatIsStuckInThePhaseDropEndsOnceTheRecipeHasThePeersFiles(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	s := newMovingSite(t, day)
	s.servePeers(s.ca, day)
	s.newAuthority("unused", nil, 365*day)
	s.sh("cat unused.crt >>certs/bundle.crt")
	s.tidal(rotate, fault.Paused, "phase trust is complete")

	// Like a member of etcd, a node fails if it does not trust the certificates of all peers.
	s.write("trusts-peers", `[ $(grep -c BEGIN $1/tls/bundle.crt) = 3 ] || { cmp a/loaded/peer.crt a/loaded/tls.crt && cmp b/loaded/peer.crt b/loaded/tls.crt; }`)
	const strictReload = `reload = "cd {home}/.. && sh trusts-peers {node} && {load}"`
	s.editRecipe(reloadLine, strictReload)
	s.editRecipe(`"operator.`, `"certs/clients/admin/tls.`)
	s.tidal(rotate+" --clients-ready issue --clients-ready drop", fault.Paused, "add those to tls.cert_files")

	s.editRecipe(strictReload, strictReload+peerFileLines)
	s.tidal(rotate, fault.OK, `still trust the authority "unused".*the rotation is done`)
	s.wantRoots(2)
}
