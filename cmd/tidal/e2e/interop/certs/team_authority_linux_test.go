package certs_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/pki"
	"tidal/roll/contexts"
)

// teamAuthority is an authority that tidal has not made.
type teamAuthority struct {
	root   string // This is the path of its certificate.
	signer string // This shell command signs the first certificates.
}

// runScript runs shell commands in a folder. Each of them must succeed.
func runScript(t *testing.T, dir, script string) {
	t.Helper()
	shell := exec.CommandContext(t.Context(), "sh", "-ec", script)
	shell.Dir = dir
	if output, err := shell.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, output)
	}
}

// opensslSigner takes the start and the end of the certificate, in seconds from now.
const opensslSigner = `#!/bin/sh
cd "$(dirname "$0")"
at() { date -ud "$1 seconds" +%y%m%d%H%M%SZ; }
exec openssl ca -batch -config ca.cnf -cert ca.pem -keyfile ca-key.pem -in /dev/stdin -startdate "$(at "$1")" -enddate "$(at "$2")"
`

const opensslConfig = `[ca]
default_ca = team
[team]
database = index
new_certs_dir = .
rand_serial = yes
unique_subject = no
default_md = sha256
copy_extensions = copy
policy = subjects
[subjects]
commonName = optional
`

// newOpenSSLAuthority returns an RSA authority. Its first certificates are due, and last for ten more minutes.
func newOpenSSLAuthority(t *testing.T, name string) teamAuthority {
	t.Helper()
	dir := t.TempDir()
	foreign.WriteFile(t, filepath.Join(dir, "sign"), opensslSigner, 0o700)
	foreign.WriteFile(t, filepath.Join(dir, "ca.cnf"), opensslConfig, 0o600)
	runScript(t, dir, "touch index; "+foreign.Tool(t, "openssl")+" req -x509 -newkey rsa:2048 -noenc -days 3650 -keyout ca-key.pem -out ca.pem -subj /CN="+name)

	return teamAuthority{root: filepath.Join(dir, "ca.pem")}.validBetween(-3600, 600)
}

// validBetween returns an authority of openssl with other dates, in seconds from each signing.
func (a teamAuthority) validBetween(start, end int) teamAuthority {
	a.signer = fmt.Sprintf("%s/sign %d %d", filepath.Dir(a.root), start, end)
	return a
}

func (a teamAuthority) forOneDay() teamAuthority { return a.validBetween(-60, 24*3600) }

func (a teamAuthority) issue(t *testing.T, cert, key, commonName, address string) {
	t.Helper()
	request := fmt.Sprintf("openssl req -new -newkey rsa:2048 -noenc -keyout %s -subj /CN=%s "+
		"-addext subjectAltName=DNS:%[2]s,IP:%s,IP:127.0.0.1 -addext extendedKeyUsage=serverAuth,clientAuth", key, commonName, address)
	runScript(t, "", fmt.Sprintf("%s | (%s) | cat >%s; test -s %[3]s", request, a.signer, cert))
}

// useAuthority replaces the certificates of the services, and that of their operator and clients.
func useAuthority(t *testing.T, c *site.Machines, ofNodes, ofClients teamAuthority) {
	t.Helper()
	for _, s := range c.All {
		bundle, cert, key := c.Files(s)
		ofNodes.issue(t, cert, key, s.ID, s.Host)
		runScript(t, "", "cp "+ofNodes.root+" "+bundle)
	}

	operator := pki.ClientFiles(c.Certs, "admin")
	runScript(t, c.Certs, "rm -r ca nodes; cp "+ofNodes.root+" "+operator.CA)
	ofClients.issue(t, operator.Cert, operator.Key, "operator", "127.0.0.2")

	var err error
	if c.TLS, err = contexts.ClientTLS(operator); err != nil {
		t.Fatal(err)
	}
}

// teamEtcd is an etcd with a team's certificates, and with separate files for its peers.
type teamEtcd struct {
	*certifiedSystem

	clientPort, peerPort string
}

// startTeamEtcd gives each member the files peer.crt, peer.key and peer-ca.crt, with the common name "member".
func startTeamEtcd(t *testing.T, ofNodes, ofClients, ofPeers teamAuthority, flags ...string) teamEtcd {
	t.Helper()
	program := rig.Foreign(t, "etcd")
	c := site.NewMachines(t, "etcd", 3)
	useAuthority(t, c, ofNodes, ofClients)
	ports := foreign.ReservePorts(t, 2)

	var members []string
	for _, s := range c.All {
		members = append(members, s.ID+"=https://"+net.JoinHostPort(s.Host, ports[1]))
	}
	for _, s := range c.All {
		peer := filepath.Join(c.Dir, "tls", s.ID, "peer")
		ofPeers.issue(t, peer+".crt", peer+".key", "member", s.Host)
		runScript(t, "", "cp "+ofPeers.root+" "+peer+"-ca.crt")

		member := serverconfig.Etcd{
			Name: s.ID, Data: filepath.Join(c.Dir, s.ID), Members: members,
			ClientURL: "https://" + net.JoinHostPort(s.Host, ports[0]), PeerURL: "https://" + net.JoinHostPort(s.Host, ports[1]),
			TLS: c.TLSFiles(s),
		}
		peerFlags := []string{"--peer-trusted-ca-file", peer + "-ca.crt", "--peer-cert-file", peer + ".crt", "--peer-key-file", peer + ".key"}
		c.Launch(t, s, slices.Concat([]string{program}, member.Args(), peerFlags, flags)...)
	}

	system := &site.Cluster{
		Machines: c, Flags: []string{"--set=port=" + ports[0], "--set=tls_dir=" + c.TLSDir},
		Ready:  func(s *foreign.Service) error { return c.HTTPS(http.MethodGet, s.Host+":"+ports[0]+"/health", "") },
		Client: func(int) site.Client { return site.DialEtcd(t, c, ports[0]) },
	}
	system.AwaitReady(t, c.All...)
	etcd := teamEtcd{certifiedSystem: &certifiedSystem{Cluster: system, t: t, profile: "etcd"}, clientPort: ports[0], peerPort: ports[1]}
	etcd.ShareSSHConnections(t)
	return etcd
}

// describeWithSigners writes a recipe that covers both certificates.
func (e teamEtcd) describeWithSigners(signer, signerOfPeers string) {
	e.describe("tls_sign="+signer, "peer_sign="+signerOfPeers, "peer_cert=peer.crt", "peer_key=peer.key", "peer_ca=peer-ca.crt", "peer_port="+e.peerPort)
}

// describe writes the recipe anew, with further values of --set.
func (c *certifiedSystem) describe(values ...string) {
	described := *c.Cluster
	for _, value := range values {
		described.Flags = slices.Concat(described.Flags, []string{"--set=" + value})
	}
	described.PrintFile(c.t, rig.Binary(c.t), c.profile)
}

// exampleOnRenewalPage returns the text of the first group of a pattern.
func exampleOnRenewalPage(t *testing.T, pattern string) string {
	t.Helper()
	page, err := os.ReadFile("../../../../../docs/systems/certificates.md")
	found := regexp.MustCompile(pattern).FindStringSubmatch(string(page))
	if found == nil {
		t.Fatalf("the page has no /%s/: %v", pattern, err)
	}
	return found[1]
}

func (c *certifiedSystem) wantMessage(code int, text string, args ...string) {
	c.t.Helper()
	if messages := c.certsCommand(code, args...); !strings.Contains(messages, text) {
		c.t.Fatalf("%q does not say %q:\n%s", args, text, messages)
	}
}
