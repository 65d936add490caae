package certs_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/pki"
)

// stepCA is a real step-ca, whose certificates last stepLife.
type stepCA struct {
	step, home, url string
}

const stepLife = 45 * time.Second

// command returns the line of a step command that uses this authority.
func (s *stepCA) command(args ...string) []string {
	return append([]string{"env", "STEPPATH=" + s.home, s.step}, args...)
}

func (s *stepCA) try(args ...string) error {
	line := s.command(args...)
	if out, err := exec.Command(line[0], line[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("step %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

func (s *stepCA) run(t *testing.T, args ...string) {
	t.Helper()
	if err := s.try(args...); err != nil {
		t.Fatal(err)
	}
}

func startStepCA(t *testing.T) *stepCA {
	t.Helper()
	address := rig.FreePorts(t, 1)[0]
	s := &stepCA{step: rig.Foreign(t, "step"), home: t.TempDir(), url: "https://" + address}
	password, path := filepath.Join(s.home, "password"), filepath.Join(s.home, "config", "ca.json")
	if err := os.WriteFile(password, []byte("for this test"), 0o600); err != nil {
		t.Fatal(err)
	}
	s.run(t, "ca", "init", "--deployment-type", "standalone", "--name", "Corp", "--dns", "127.0.0.1", "--address", address,
		"--provisioner", "tidal", "--password-file", password)
	var conf map[string]any
	text, err := os.ReadFile(path)
	if err == nil {
		err = json.Unmarshal(text, &conf)
	}
	if err != nil {
		t.Fatal(err)
	}
	authority := conf["authority"].(map[string]any)
	authority["backdate"] = "1s" // a minute would make these certificates due at once
	authority["claims"] = map[string]string{"minTLSCertDuration": "10s", "defaultTLSCertDuration": stepLife.String()}
	if text, err = json.Marshal(conf); err == nil {
		err = os.WriteFile(path, text, 0o600)
	}
	if err != nil {
		t.Fatal(err)
	}
	rig.LaunchForeign(t, "env", "STEPPATH="+s.home, rig.Foreign(t, "step-ca"), path, "--password-file", password)
	rig.Eventually(t, time.Minute, func() error { return s.try("ca", "health") })
	return s
}

// enrol replaces a pair of files with one from the authority, and keeps renewing it.
func (s *stepCA) enrol(t *testing.T, f pki.Files, name string, sans ...string) {
	t.Helper()
	args := []string{"ca", "certificate", name, f.Cert, f.Key, "--force", "--provisioner-password-file", filepath.Join(s.home, "password")}
	for _, san := range sans {
		args = append(args, "--san", san)
	}
	s.run(t, args...)
	line := s.command("ca", "renew", "--daemon", f.Cert, f.Key)
	rig.LaunchForeign(t, line[0], line[1:]...)
}

// TestClusterRunsOnStepCACertificatesThroughRenewals follows docs/reference/certificates.md.
func TestClusterRunsOnStepCACertificatesThroughRenewals(t *testing.T) {
	renewals := tier.Pick[uint64](t, 2, 2, 4)
	ca := startStepCA(t)
	c := rig.NewCluster(t, rig.Options{Direct: true, LiveTLS: true})
	if err := os.RemoveAll(filepath.Join(c.Certs(), "ca")); err != nil {
		t.Fatal(err)
	}
	ca.run(t, "ca", "root", filepath.Join(c.Certs(), "bundle.crt"), "--force")
	ca.enrol(t, pki.ClientFiles(c.Certs(), "admin"), "admin", "spiffe://test/role/admin/admin")
	lost := pki.Files{CA: filepath.Join(c.Certs(), "bundle.crt"), Cert: filepath.Join(c.Dir, "lost.crt"), Key: filepath.Join(c.Dir, "lost.key")}
	ca.enrol(t, lost, "lost", "spiffe://test/role/reader/lost")
	for _, n := range c.Nodes {
		ca.enrol(t, pki.NodeFiles(c.Certs(), n.ID), n.ID, "127.0.0.1", "spiffe://test/node/"+n.ID)
	}
	c.StartAll(t)
	tables := c.CreateTables(t, 3)
	if err := c.AskOnce(lost); err != nil {
		t.Fatal(err)
	}
	c.Exits(t, 0, c.AsAdmin("certs", "revoke", lost.Cert), "every other certificate of its key")
	f := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 2, Rate: 50})
	for i := range c.Nodes {
		rig.Eventually(t, time.Duration(renewals)*stepLife, func() error {
			if loads := c.Local(t, i).Certificates.Taken; loads <= renewals {
				rig.Pause(time.Second)
				return fmt.Errorf("%s has loaded %d certificates", c.Nodes[i].ID, loads)
			}
			return nil
		})
	}
	c.Exits(t, 0, c.AsAdmin("status"), "3 of 3 nodes serve")
	lasted := time.Since(f.Began)
	f.Stop()
	r := rig.Summarise(f.Writes(), lasted)
	t.Logf("%s", r)
	if r.Refused > 0 {
		t.Errorf("%d of %d writes were not answered 2xx", r.Refused, r.Total)
	}
	if _, err := pki.LoadClient(lost, time.Now()); err != nil || c.AskOnce(lost) == nil {
		t.Errorf("the revoked key is let in with a renewed certificate, or has none: %v", err)
	}
	ca.run(t, "ca", "revoke", "--cert", lost.Cert, "--key", lost.Key)
}
