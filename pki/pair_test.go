package pki_test

import (
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"os"
	"strings"
	"testing"
	"time"

	"tidal/node/kit/fault"
	"tidal/pki"
)

// replacements put a new key and certificate in the place of node a's.
func replacements() map[string]func(t *testing.T, dir string, stop int) error {
	return map[string]func(*testing.T, string, int) error{
		"renew --rekey": func(t *testing.T, dir string, stop int) error {
			t.Helper()
			_, err := pki.RenewStop(t.Context(), dir, pki.Renewal{What: []string{"node/a"}, Rekey: true}, start(), stop)
			return err
		},
		"gen --overwrite": func(t *testing.T, dir string, stop int) error {
			t.Helper()
			p := plan(abc().Nodes[0])
			p.Overwrite = true
			_, err := pki.GenStop(t.Context(), dir, p, start(), stop)
			return err
		},
	}
}

// A rekey interrupted after any write leaves a loadable pair. The next run leaves a single certificate, as other
// programs require.
func TestReplacedPairIsWholeAtEachStep(t *testing.T) {
	for name, replace := range replacements() {
		stopped := 0
		for stop := 1; ; stop++ {
			dir := t.TempDir()
			mustGen(t, dir, abc(), start())
			f := pki.NodeFiles(dir, "a")
			before := pki.Serial(cert(t, f.Cert))
			err := replace(t, dir, stop)
			if err != nil && !errors.Is(err, pki.ErrStopped) {
				t.Fatal(err)
			}
			k, loadErr := pki.LoadServer(f, "prod", "a", start())
			if loadErr != nil {
				t.Fatalf("%s, ended after %d writes: %v", name, stop, loadErr)
			}
			if err == nil {
				if pki.Serial(k.Leaf()) == before {
					t.Errorf("%s replaces nothing", name)
				}
				break
			}
			stopped++
			if r, genErr := pki.Gen(t.Context(), dir, abc(), start()); genErr != nil || r.Made() != 0 {
				t.Fatalf("%s, ended after %d writes: then gen made %d, %v", name, stop, r.Made(), genErr)
			}
			if _, err = tls.LoadX509KeyPair(f.Cert, f.Key); err != nil || strings.Count(tree(t, dir)["nodes/a/tls.crt"], "BEGIN") != 2 {
				t.Errorf("%s, ended after %d writes, and gen: %v\n%s", name, stop, err, tree(t, dir)["nodes/a/tls.crt"])
			}
		}
		if stopped < 4 {
			t.Errorf("%s has %d writes", name, stopped)
		}
	}
}

// If release 0.1.0 was interrupted after writing the new key, the pair is completed with that key.
func TestRekeyCompletesHalfAPair(t *testing.T) {
	dir, other := t.TempDir(), t.TempDir()
	mustGen(t, dir, abc(), start())
	mustGen(t, other, abc(), start())
	f := pki.NodeFiles(dir, "a")
	take(t, pki.NodeFiles(other, "a").Key, f.Key)
	key := tree(t, dir)["nodes/a/tls.key"]
	_, err := pki.Renew(t.Context(), dir, pki.Renewal{}, start())
	wantError(t, err, fault.Config, "nodes/a/tls.key", "renew --rekey")
	_, err = pki.Gen(t.Context(), dir, abc(), start())
	wantError(t, err, fault.Config, "not made for the private key", "--overwrite")
	if _, err = pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/a"}, Rekey: true}, start()); err != nil {
		t.Fatal(err)
	}
	if tree(t, dir)["nodes/a/tls.key"] != key {
		t.Error("the key of the killed run was thrown away")
	}
	if _, err = pki.LoadServer(f, "prod", "a", start()); err != nil {
		t.Error(err)
	}
}

// A load during a rekey gets the old or the new pair, never a mismatch.
func TestLoadDuringRekeyGetsMatchingPair(t *testing.T) {
	dir := t.TempDir()
	mustGen(t, dir, abc(), start())
	f := pki.NodeFiles(dir, "a")
	// Large enough to change during the read.
	long := strings.Repeat(strings.Repeat("-", 70)+"\n", 20000)
	old := tree(t, dir)
	if _, err := pki.Renew(t.Context(), dir, pki.Renewal{What: []string{"node/a"}, Rekey: true}, start()); err != nil {
		t.Fatal(err)
	}
	next := tree(t, dir)
	const crt, key = "nodes/a/tls.crt", "nodes/a/tls.key"
	place := func(path, data string) {
		if err := errors.Join(os.WriteFile(path+".new", []byte(data), 0o600), os.Rename(path+".new", path)); err != nil {
			t.Error(err)
		}
	}
	place(f.Key, long+next[key])
	began := time.Now()
	if _, err := pki.LoadServer(f, "prod", "a", start()); err != nil {
		t.Fatal(err)
	}
	took := time.Since(began)
	for range 60 {
		old, next = next, old
		changed := make(chan struct{})
		go func() { // as rekey does it, at any moment of the load
			defer close(changed)
			<-time.After(rand.N(took))
			place(f.Cert, old[crt]+next[crt])
			place(f.Key, long+next[key])
			place(f.Cert, next[crt])
		}()
		_, err := pki.LoadServer(f, "prod", "a", start())
		<-changed
		if err != nil {
			t.Fatal(err)
		}
	}
}
