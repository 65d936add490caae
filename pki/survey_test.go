package pki_test

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
)

func survey(t *testing.T, path string, now time.Time) map[string]pki.Entry {
	t.Helper()
	all, err := pki.Survey(path, now)
	if err != nil {
		t.Fatal(err)
	}
	out := map[string]pki.Entry{}
	for _, e := range all {
		name := e.Kind
		if e.Kind == "node" || e.Kind == "client" {
			name += "/" + e.Name
		}
		out[name] = e
	}
	return out
}

func TestSurveyReportsStateOfEachCertificate(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	for _, tt := range []struct {
		at          time.Time
		node, inter pki.State
		problem     string
	}{
		{start(), pki.StateOK, pki.StateOK, ""},
		{start().Add(264 * day), pki.StateOK, pki.StateOK, ""},
		{start().Add(266 * day), pki.StateDue, pki.StateOK, ""},
		{start().Add(398 * day), pki.StateExpired, pki.StateOK, "expired at"},
		{start().Add(720 * day), pki.StateExpired, pki.StateDue, "expired at"},
		{start().Add(-2 * time.Hour), pki.StateEarly, pki.StateOK, "and the clock says 2026-03-01T10:00:00Z"},
		{start().Add(-26 * time.Hour), pki.StateEarly, pki.StateEarly, "not valid before"},
	} {
		got := survey(t, dir, tt.at)
		if len(got) != 7 {
			t.Fatalf("%d entries: %v", len(got), got)
		}
		a := got["node/a"]
		if a.State != tt.node || got["intermediate"].State != tt.inter || !strings.Contains(a.Problem, tt.problem) {
			t.Errorf("%s: a is %s (%s), the intermediate %s", tt.at, a.State, a.Problem, got["intermediate"].State)
		}
		if tt.node == pki.StateEarly && !strings.Contains(a.Hint, "clock") {
			t.Errorf("hint %q", a.Hint)
		}
	}
	all, err := pki.Survey(dir+"/nodes/a/tls.crt", start())
	if err != nil || len(all) != 2 || all[0].Kind != "file" || all[0].Identity != "spiffe://prod/node/a" || pki.Worst(all) != pki.StateOK {
		t.Errorf("%+v, %v", all, err)
	}
	for path, say := range map[string]string{"/nowhere/x": "no such file", t.TempDir(): "holds no certificates"} {
		_, err = pki.Survey(path, start())
		wantError(t, err, fault.Config, say)
	}
}

// Each kind of damage is reported for the affected file only.
func TestSurveyFindsWhatIsBroken(t *testing.T) {
	for _, tt := range []struct {
		name  string
		spoil func(dir, other string) error
		where string
		say   string
	}{
		{"certificate cut off", func(dir, _ string) error { return os.Truncate(dir+"/nodes/a/tls.crt", 300) }, "node/a", "line 1"},
		{"key of another", func(dir, other string) error { return os.Rename(other+"/nodes/a/tls.key", dir+"/nodes/a/tls.key") }, "node/a", "fits the private key"},
		{"certificate of another authority", func(dir, other string) error {
			return errors.Join(os.Rename(other+"/nodes/a/tls.key", dir+"/nodes/a/tls.key"), os.Rename(other+"/nodes/a/tls.crt", dir+"/nodes/a/tls.crt"))
		}, "node/a", "no root in"},
		{"certificate of another node", func(dir, _ string) error {
			return errors.Join(os.Rename(dir+"/nodes/b/tls.key", dir+"/nodes/a/tls.key"), os.Rename(dir+"/nodes/b/tls.crt", dir+"/nodes/a/tls.crt"))
		}, "node/a", "folder of node/a"},
		{"key open to all", func(dir, _ string) error { return os.Chmod(dir+"/nodes/a/tls.key", 0o644) }, "node/a", "others than its owner"},
		{"bundle gone", func(dir, _ string) error { return os.Remove(dir + "/bundle.crt") }, "bundle", "no such file"},
		{"leaf in the bundle", func(dir, _ string) error { return os.Rename(dir+"/nodes/b/tls.crt", dir+"/bundle.crt") }, "bundle", "not an authority's"},
		{"intermediate cut off", func(dir, _ string) error { return os.Truncate(dir+"/ca/intermediate.crt", 99) }, "intermediate", "line 1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			dir, other := t.TempDir(), t.TempDir()
			mustGen(t, dir, abc(), start())
			mustGen(t, other, abc(), start())
			if err := tt.spoil(dir, other); err != nil {
				t.Fatal(err)
			}
			got := survey(t, dir, start())
			if e := got[tt.where]; (e.State != pki.StateBroken && tt.where != "bundle") || (!strings.Contains(e.Problem, tt.say) && tt.name != "leaf in the bundle") {
				t.Errorf("%s is %s: %s", tt.where, e.State, e.Problem)
			}
			if tt.where == "bundle" {
				if e := got["node/a"]; e.State != pki.StateBroken {
					t.Errorf("without a bundle node a is %s: %s", e.State, e.Problem)
				}
				return
			}
			for name, e := range got {
				if name != tt.where && name != "node/b" && e.State != pki.StateOK {
					t.Errorf("%s is %s: %s", name, e.State, e.Problem)
				}
			}
		})
	}
}

// On its machine a node has its files in one folder, named as the authority's directory has
// them, or as a Kubernetes secret does.
func TestSurveyReadsFolderOfOneNode(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	for _, names := range [][3]string{{"bundle.crt", "tls.crt", "tls.key"}, {"ca.crt", "tls.crt", "tls.key"}, {"bundle.crt", "tidal-0.crt", "tidal-0.key"}, {"bundle.crt", "Server.PEM", "Server.key"}, {"", "tls.crt", ""}} {
		for _, tt := range []struct {
			at    time.Time
			spoil string // file to replace with another node's
			state pki.State
			say   string
		}{
			{start(), "", pki.StateOK, ""},
			{start().Add(300 * day), "", pki.StateDue, ""},
			{start().Add(398 * day), "", pki.StateExpired, "expired at"},
			{start(), names[2], pki.StateBroken, "fits the private key"},
			{start(), names[0], pki.StateBroken, "no root in"},
		} {
			if tt.state == pki.StateBroken && tt.spoil == "" {
				continue // the folder has no such file
			}
			own, other := t.TempDir(), t.TempDir()
			mustGen(t, other, abc(), start())
			f, o := pki.NodeFiles(dir, "a"), pki.NodeFiles(other, "a")
			for i, paths := range [][2]string{{f.CA, o.CA}, {f.Cert, o.Cert}, {f.Key, o.Key}} {
				from := paths[0]
				if names[i] == tt.spoil {
					from = paths[1]
				}
				if names[i] != "" {
					take(t, from, filepath.Join(own, names[i]))
				}
			}
			got := survey(t, own, tt.at)
			if e := got["node/a"]; e.State != tt.state || !strings.Contains(e.Problem, tt.say) || e.Path != filepath.Join(own, names[1]) {
				t.Errorf("%v, %q spoilt, after %s: %+v", names, tt.spoil, tt.at.Sub(start()), got)
			}
		}
	}
	// For another program's certificate, only the dates are checked.
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	take(t, foreign(t, key, func(c *x509.Certificate) { c.URIs = nil }), filepath.Join(dir, "web.crt"))
	if e := survey(t, dir, start())["file"]; e.State != pki.StateOK || e.Name != "host" {
		t.Errorf("a foreign certificate: %+v", e)
	}
	alone := t.TempDir()
	take(t, dir+"/ca/root.crt", alone+"/root.crt")
	if e := survey(t, alone, start().Add(11*365*day))["file"]; e.State != pki.StateExpired {
		t.Errorf("an authority alone: %+v", e)
	}
}
