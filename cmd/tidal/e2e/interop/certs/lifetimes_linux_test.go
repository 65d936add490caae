package certs_test

import (
	"bytes"
	"cmp"
	"crypto/x509"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/reports"
)

// shortestLifetime is the shortest that tidal signs.
const shortestLifetime = time.Minute

func TestEtcdOutlivesItsCertificates(t *testing.T) {
	checkCertificates(t, "etcd", site.StartEtcd)
}

func TestNATSOutlivesItsCertificates(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	checkCertificates(t, "nats", site.StartNATS)
}

func TestValkeyOutlivesItsCertificates(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	checkCertificates(t, "valkey", site.StartValkey)
}

func TestPatroniOutlivesItsCertificates(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	checkCertificates(t, "patroni", site.StartPatroni)
}

// certifiedSystem is a real cluster whose certificates tidal delivers with the printed recipe.
type certifiedSystem struct {
	*site.Cluster

	t       *testing.T
	profile string
}

// patientBuiltInProfile has the same timings for a short recipe, which has no such lines to edit.
const patientBuiltInProfile = `
probe_limit = "30s"
canary = { every = "2s", around = "1s" }`

// startCertified starts a cluster, and writes the recipe with which tidal delivers its certificates.
func startCertified(t *testing.T, profile string, start func(*testing.T) *site.Cluster) *certifiedSystem {
	t.Helper()
	tier.SkipBelow(t, tier.Release)
	c := &certifiedSystem{Cluster: start(t), t: t, profile: profile}
	c.DescribeForDelivery(t, profile)
	return c
}

// checkCertificates does not run in parallel: its programs keep two cores busy, and the canaries
// of four clusters would time out.
func checkCertificates(t *testing.T, profile string, start func(*testing.T) *site.Cluster) {
	t.Helper()
	c := startCertified(t, profile, start)
	c.editRecipe(`(?m)^stall =`, "settle = \"1s\"\nstall =")
	c.editRecipe(`(?m)^every = .*`, "every = \"2s\"\naround = \"1s\"")
	c.editRecipe(`(?m)^probe_limit = .*`, `probe_limit = "30s"`) // The machine may be loaded.
	c.editRecipe(`(?m)^profile = .*`, `profile = "`+profile+`"`+patientBuiltInProfile)
	c.AwaitPlan(t)

	c.checkIneffectiveReload()
	c.outliveThreeLifetimes()
	if starts := c.Starts(); slices.Max(starts) != 1 {
		t.Errorf("the renewals have restarted nodes: %v", starts)
	}
	c.rotateWithKills()
	c.checkJournal()
	c.AwaitSuccess(t, rig.Binary(t), "status")
	var checked struct{ Certificates []pki.Entry }
	c.must(json.Unmarshal(c.AwaitSuccess(t, rig.Binary(t), "certs", "check", "-o", "json"), &checked))
	scheme := map[string]string{"nats": "nats://"}[profile]
	c.certsCommand(0, "check", "--server", scheme+checked.Certificates[0].Path)
}

func (c *certifiedSystem) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// editRecipe returns a function that takes the edit back.
func (c *certifiedSystem) editRecipe(pattern, with string) (undo func()) {
	path := filepath.Join(c.Dir, "config.toml")
	text, err := os.ReadFile(path)
	c.must(err)
	foreign.WriteFile(c.t, path, regexp.MustCompile(pattern).ReplaceAllLiteralString(string(text), with), 0o600)
	return func() { foreign.WriteFile(c.t, path, string(text), 0o600) }
}

func (c *certifiedSystem) certsCommand(want int, args ...string) (messages string) {
	c.t.Helper()
	began := time.Now()
	code, out, talk := c.Tidal(c.t, append([]string{"certs", "--cluster", c.profile}, args...)...)
	if code != want {
		c.t.Fatalf("%q: exit %d, want %d\n%s%s", args, code, want, out, talk)
	}
	c.t.Logf("%s took %s: %s", args[0], time.Since(began).Round(time.Second), shelltext.LastLine(string(talk)))
	return string(talk)
}

func (c *certifiedSystem) certificate(path string) *x509.Certificate {
	certificate, err := pki.ReadCert(path)
	c.must(err)
	return certificate
}

func (c *certifiedSystem) checkIneffectiveReload() {
	_, installed, _ := c.Files(c.All[0])
	old := c.certificate(installed)
	// Valkey's reload is built in, so its recipe has only a comment in that place.
	defer c.editRecipe(`(?m)^(reload = (".*"|(?s:'''.*?'''))|# tidal makes the node read them.*)`, "reload = \"true\"\nreload_limit = \"2s\"")()
	if c.profile == "etcd" { // It needs no reload, so its files go to a folder that it does not read.
		c.must(os.CopyFS(filepath.Join(c.Dir, "unread"), os.DirFS(filepath.Dir(c.TLSDir))))
		c.editRecipe(`(?m)^dir = .*`, "dir = "+strconv.Quote(c.Dir+"/unread/{node}"))
	}
	messages := c.certsCommand(8, "renew", "node/a")
	issued := c.certificate(pki.NodeFiles(c.Certs, "a").Cert)
	if !strings.Contains(messages, pki.Serial(old)+" instead of "+pki.Serial(issued)) || !c.certificate(installed).Equal(old) {
		c.t.Fatalf("want both serial numbers, and the old file back:\n%s", messages)
	}
}

// outliveThreeLifetimes renews as a timer would. It names the nodes, because the last third of so
// short a life is too little for a roll on a loaded machine.
func (c *certifiedSystem) outliveThreeLifetimes() {
	renewFor := func(lifetime time.Duration) {
		args := []string{"renew", "--cert-ttl", lifetime.String()}
		for _, s := range c.All {
			args = append(args, "node/"+s.ID)
		}
		c.certsCommand(0, args...)
	}
	began := time.Now()
	c.killWhileInstalling("renew", "--all")
	c.certsCommand(0, "renew")
	// A certificate must last through its own roll and the next, however slow the machine is.
	shortLifetime := max(shortestLifetime, 2*time.Since(began).Round(time.Second))
	c.t.Logf("the certificates last %s", shortLifetime)
	timer := time.NewTicker(shortLifetime / 2)
	defer timer.Stop()
	for end := time.Now().Add(3 * shortLifetime); time.Now().Before(end); <-timer.C {
		renewFor(shortLifetime)
	}
	renewFor(time.Hour)
	if messages := c.certsCommand(0, "renew"); strings.Contains(messages, "new files") {
		c.t.Errorf("a repeat has changed something:\n%s", messages)
	}
}

func (c *certifiedSystem) rotateWithKills() {
	c.killWhileInstalling("rotate")
	c.certsCommand(8, "rotate")
	c.killWhileInstalling("rotate", "--clients-ready", "issue")
	c.certsCommand(8, "rotate")
	c.killWhileInstalling("rotate", "--clients-ready", "drop")
	c.certsCommand(0, "rotate")
	if starts := c.Starts(); c.profile != "etcd" && slices.Max(starts) != 1 {
		c.t.Errorf("the rotation has restarted nodes: %v", starts)
	}

	formerCertificate := c.TLS.Certificates
	formerCallback := c.TLS.GetClientCertificate
	c.TLS = rig.AdminTLS(c.t, c.Certs)
	current := c.Client(0)
	defer current.Close()
	rig.Eventually(c.t, time.Minute, current.Write)

	c.TLS = c.TLS.Clone()
	c.TLS.Certificates = formerCertificate
	c.TLS.GetClientCertificate = formerCallback
	former := c.Client(0)
	defer former.Close()
	if former.Write() == nil {
		c.t.Error("a client of the old authority can still write")
	}
}

// killWhileInstalling kills a command once a node has an installation that is not confirmed.
func (c *certifiedSystem) killWhileInstalling(args ...string) {
	cmd := exec.Command(rig.Binary(c.t), append([]string{"certs", "--cluster", c.profile}, args...)...)
	cmd.Env = c.Environment(c.t)
	log := filepath.Join(c.Dir, "killed.log")
	process, err := harness.Start(cmd, log)
	c.must(err)
	defer process.Stop(syscall.SIGKILL, time.Minute)
	marks := strings.ReplaceAll(c.TLSDir, "{node}", "*") + "/.tidal/previous"
	rig.Eventually(c.t, 3*time.Minute, func() error {
		if !process.Running() {
			c.t.Fatalf("%q ended before the kill:\n%s", args, harness.Tail(log, 20))
		}
		if found, globErr := filepath.Glob(marks); len(found) == 0 {
			return cmp.Or(globErr, errors.New("no installation has begun"))
		}
		return nil
	})
}

// checkJournal requires that the canary has run in each roll, and has never failed in one without
// restarts. A roll has no canary if a certificate has expired before it.
func (c *certifiedSystem) checkJournal() {
	text, err := os.ReadFile(filepath.Join(c.Dir, "rolls", c.profile+".json"))
	c.must(err)
	if bytes.Contains(text, []byte("PRIVATE KEY")) {
		c.t.Error("the journal has a key")
	}
	var journal struct{ Rolls []api.Roll }
	c.must(json.Unmarshal(text, &journal))
	var attempts, failures uint64
	for _, r := range journal.Rolls {
		report, unreadable := reports.Of(&r)
		c.must(unreadable)
		onlyReloads := !slices.ContainsFunc(r.Nodes, func(n api.RollNode) bool { return n.Note != "without a restart" })
		if report.Canary == nil || (onlyReloads && report.Refused+report.Canary.Before.Failed > 0) {
			c.t.Fatalf("roll %d: the canary has %+v", r.ID, report.Canary)
		}
		attempts += report.Canary.During.Attempts
		failures += report.Refused
	}
	c.t.Logf("%d rolls; %d of %d attempts of the canary failed; starts: %v", len(journal.Rolls), failures, attempts, c.Starts())
}
