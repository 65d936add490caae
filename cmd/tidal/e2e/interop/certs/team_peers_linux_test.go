package certs_test

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// onEachMember runs shell commands in the folder of each member's certificates.
func (e teamEtcd) onEachMember(script string) {
	e.t.Helper()
	for _, s := range e.All {
		runScript(e.t, filepath.Join(e.Dir, "tls", s.ID), script)
	}
}

func TestRenewalNoticesThePeersFilesThatTheRecipeLacks(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	authority := newOpenSSLAuthority(t, "team")
	etcd := startTeamEtcd(t, authority.forOneDay(), authority.forOneDay(), authority)
	etcd.describe("tls_sign=" + authority.forOneDay().signer)
	etcd.wantMessage(10, "the recipe lacks the files of the port between members", "renew")

	etcd.onEachMember("cp tls.crt peer.crt; ln -sf tls.key peer.key")
	etcd.wantMessage(7, "would not fit the certificate in", "renew", "--all", "--rekey")

	// A key of the usual name hides the sharing, as a file in another folder would.
	etcd.onEachMember("cp tls.key peer-key.pem")
	etcd.editRecipe(`(?m)^reload =`, "reload_limit = \"2s\"\nreload =")
	etcd.wantMessage(8, "may share the replaced key", "renew", "--all")

	etcd.onEachMember("rm peer-key.pem")
	etcd.wantMessage(0, "keeps its key", "renew", "--all")
	etcd.certsCommand(0, "check")
}

func TestEtcdThatWasRestartedWithExpiredCertificatesIsRenewed(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	authority := newOpenSSLAuthority(t, "team").forOneDay()
	etcd := startTeamEtcd(t, authority, authority, authority)
	etcd.describeWithSigners(authority.signer, authority.signer)

	for _, s := range etcd.All {
		s.Process().Kill()
		for _, name := range []string{"tls", "peer"} {
			stem := filepath.Join(etcd.Dir, "tls", s.ID, name)
			authority.validBetween(-3600, -60).issue(t, stem+".crt", stem+".key", s.ID, s.Host)
		}
	}
	for _, s := range etcd.All {
		etcd.must(s.Start())
	}

	// The members may need a moment to find each other, and are unknown until then.
	code, _, talk := etcd.Tidal(t, "certs", "renew", "--cluster", "etcd")
	t.Logf("exit %d\n%s", code, talk)
	client := etcd.Client(0)
	defer client.Close()
	rig.Eventually(t, time.Minute, client.Write)
	etcd.AwaitSuccess(t, rig.Binary(t), "certs", "check")
}

// describeForMove writes a recipe for a new folder of tidal's, in which the operator keeps the present certificate.
func (e teamEtcd) describeForMove(present teamAuthority) (folder string) {
	folder = filepath.Join(e.Dir, "new")
	var nodes []string
	for _, s := range e.All {
		nodes = append(nodes, s.ID+"="+s.ID+",member,"+s.Host)
	}
	rig.GenerateCerts(e.t, folder, "etcd", nodes...)
	runScript(e.t, folder, "cat "+present.root+" >>bundle.crt")

	e.describe("tls_owner=" + strconv.Itoa(os.Getuid()))
	e.editRecipe(`/certs/bundle.crt`, "/new/bundle.crt")
	e.editRecipe(`(?m)^stall =`, "settle = \"1s\"\nstall =")
	return folder
}

func TestMoveRefusesAnEtcdThatAdmitsOnlyCertainPeers(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	authority := newOpenSSLAuthority(t, "team").forOneDay()
	etcd := startTeamEtcd(t, authority, authority, authority, "--peer-cert-allowed-cn=member")
	etcd.describeForMove(authority)

	etcd.wantMessage(7, "admits only certain names", "rotate")
	etcd.onEachMember("test ! -e .tidal")
}

func TestMoveWaitsForEachOfThePeersFilesThatTheRecipeLacks(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	authority := newOpenSSLAuthority(t, "team").forOneDay()
	etcd := startTeamEtcd(t, authority, authority, authority)
	folder := etcd.describeForMove(authority)

	etcd.wantMessage(7, "is in none of tls.cert_files", "rotate")
	etcd.onEachMember("cp tls.crt peer.crt; cp tls.key peer.key")
	etcd.wantMessage(7, `may serve its certificate from "peer.crt"`, "rotate")
	if slices.Max(etcd.Starts()) != 1 {
		t.Fatal("a refused move has restarted a member")
	}

	// With other line lengths, the copy is as well hidden as one in another folder.
	etcd.onEachMember(`sed -Ei 's|^([A-Za-z0-9+/]{32})(.+)|\1\n\2|' peer.crt`)
	etcd.wantMessage(7, "add its file of authorities to tls.ca_files", "rotate")
	etcd.editRecipe(`(?m)^ca_files = .*`, `ca_files = ["bundle.crt", "peer-ca.crt"]`)
	etcd.wantMessage(7, "still serves a certificate of the outgoing authority", "rotate", "--clients-ready", "issue")

	etcd.editRecipe(`(?m)^cert_files = .*`, `cert_files = ["tls.crt", "peer.crt"]`)
	etcd.editRecipe(`(?m)^key_files = .*`, `key_files = ["tls.key", "peer.key"]`)
	etcd.editRecipe(etcd.Certs, folder)
	etcd.wantMessage(0, "the rotation is done", "rotate", "--clients-ready", "drop")
}

func TestMemberThatTheRecipeLacksIsWatchedAndBlocksAMove(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	authority := newOpenSSLAuthority(t, "team")
	lasting := authority.forOneDay()
	etcd := startTeamEtcd(t, lasting, lasting, lasting)
	etcd.describeWithSigners(lasting.signer, lasting.signer)
	etcd.editRecipe(`(?m)^c = .*`, "")
	etcd.wantMessage(10, "the recipe lacks the member c", "check")

	peerOfC := filepath.Join(etcd.Dir, "tls", "c", "peer")
	authority.issue(t, peerOfC+".crt", peerOfC+".key", "member", etcd.All[2].Host)
	etcd.wantMessage(10, "so tidal does not renew its certificate", "check")

	etcd.onEachMember("cp tls.crt peer.crt; cp tls.key peer.key")
	etcd.describeForMove(lasting)
	etcd.editRecipe(`(?m)^c = .*`, "")
	etcd.editRecipe(`(?m)^cert_files = .*`, `cert_files = ["tls.crt", "peer.crt"]`)
	etcd.wantMessage(7, "which a change of authority would cut off", "rotate")
}
