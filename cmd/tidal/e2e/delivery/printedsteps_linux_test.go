package delivery_test

import (
	"regexp"
	"testing"

	"tidal/node/kit/fault"
)

// lastPrintedStep returns the arguments of the last `tidal certs` command in an output.
func (s *site) lastPrintedStep(output string) string {
	s.t.Helper()
	found := regexp.MustCompile("(?s).*tidal (certs [^`\n]+)").FindStringSubmatch(output)
	if found == nil {
		s.t.Fatalf("no step is printed:\n%s", output)
	}
	return found[1]
}

func TestPrintedStepsDeliverTheFolder(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	dir := s.path("certs")
	renewed := s.tidal("certs renew --no-delivery --dir "+dir, fault.OK, "no node was changed")
	filesChecked := s.tidal("certs check "+dir, fault.OK, "only the files were checked")
	nodesChecked := s.tidal(s.lastPrintedStep(filesChecked), fault.Degraded, "instead of")
	s.sh("mv config.toml later")
	s.tidal("certs gen --cluster db --node a --node b --dir "+dir, fault.OK, "for etcd.*skip these steps")
	s.sh("mv later config.toml")
	s.wantUntouched()
	for _, output := range []string{renewed, nodesChecked} {
		s.tidal(s.lastPrintedStep(output), fault.OK, "every node serves")
		s.wantDelivered(0)
	}
}

func TestNewAuthorityForAKnownClusterPointsToTheRotation(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.tidal("certs gen --cluster db --node a --node b --dir "+s.path("new"), fault.OK, "does not trust this authority yet.*rotation")
}

func TestUnknownClusterIsNamedInsteadOfTheMissingFolder(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	for _, command := range []string{"certs rotate", "certs renew"} {
		s.tidal(command+" --cluster etcd", fault.Usage, `has no cluster "etcd".*TIDAL_CONFIG selects this file`)
	}
}

func TestPrintedStepsEndAReplacedKey(t *testing.T) {
	t.Parallel()
	s := newSite(t, 0)
	s.sh("cp -a certs/clients/admin former")
	output := s.tidal(renew+" --rekey admin", fault.OK, "it has a former key")
	for _, code := range []fault.Code{fault.Paused, fault.Paused, fault.OK} {
		output = s.tidal(s.lastPrintedStep(output), code, "")
	}
	s.editRecipe("certs/clients/admin", "former")
	s.tidal(check+" --server "+s.address("a"), fault.Auth, "this side")
}

func TestKeyGetsTheModeOfTheRecipe(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.editRecipe(reloadLine, reloadLine+"\nmode = '0640'")
	s.tidal(renew, fault.OK, "")
	s.sh("test $(stat -Lc %a a/tls/tls.key) = 640; test $(stat -Lc %a a/tls/tls.crt) = 644")
}

// A command that is killed after the reload leaves the link to the former files behind.
func TestAnUnconfirmedDeliveryIsFinished(t *testing.T) {
	t.Parallel()
	s := newSite(t, 70*day)
	s.tidal(renew, fault.OK, "")
	s.sh("cp -a a/tls/.tidal/original a/tls/.tidal/previous")
	s.tidal(renew, fault.OK, "")
	s.wantDelivered(0)
}
