//go:build unix

package life_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"tidal/pki"
)

var quotedCommand = regexp.MustCompile("`tidal (certs [^`]+)`")

// followQuoted runs the first `tidal certs` command that a sentence quotes, and the steps after it.
func (w *world) followQuoted(said string) {
	w.t.Helper()
	quoted := quotedCommand.FindStringSubmatch(said)
	if quoted == nil {
		w.t.Fatalf("no command is named: %s", said)
	}
	if !strings.HasPrefix(quoted[1], "certs renew") && !strings.Contains(quoted[1], "--cluster "+clusterName) {
		w.t.Errorf("%s would go to whichever context is current", quoted[0])
	}
	w.follow(quoted[1])
}

// foundWithFiles starts a cluster by the steps that `certs gen` prints.
func (w *world) foundWithFiles(nodes int, flags string) {
	for range nodes {
		w.newMachine()
	}
	w.follow(genLine(w.machines) + " " + flags)
	w.checkNothingRemains()
}

// acceptedKey returns a copy of the key in a folder, which the cluster must accept.
func (w *world) acceptedKey(dir string) *revokedKey {
	w.t.Helper()
	key := copyKey("the key in "+dir, dir)
	if !key.getsIn(w.runningMachine()) {
		w.t.Fatalf("%s is refused", key.what)
	}
	return key
}

func TestStepsOfNodeAddAndRemoveEndTheFormerKeys(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.foundWithFiles(1, "")
		m := w.newMachine()
		w.do("certs", "issue", "node", m.id+"="+m.host)
		folder := filepath.Join(w.dir(), "nodes", m.id)
		unused := w.acceptedKey(folder)
		check(os.Remove(filepath.Join(folder, "tls.key")))
		w.add(m)
		_, warning, _ := strings.Cut(w.log.String(), "has a new key")
		w.followQuoted(warning)
		w.keepOut(unused)

		last := w.acceptedKey(m.path("etc"))
		w.do("node", "remove", "--yes", m.id)
		w.dropMachine(m)
		w.keepOut(last)
	})
}

func TestStepsOfNodeRemoveEndTheSharedKey(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.foundWithFiles(3, sharedKey)
		m := w.machines[2]
		removed := w.do("node", "remove", "--yes", m.id)
		w.dropMachine(m)
		shared := w.acceptedKey(m.path("etc", "tls"))
		w.followQuoted(removed.said)
		w.keepOut(shared)
		w.checkNothingRemains()
	})
}

func TestRevokingReplacedCertificatesNamesTheKeysThatItKeeps(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.foundWithFiles(1, "")
		revokeReplaced := func(holder string) string {
			o := w.do("certs", "revoke", "--replaced", holder)
			if !strings.Contains(o.stdout, "but keeps others") {
				w.t.Errorf("the result hides a key of %s: %s", holder, o.stdout)
			}
			return o.said
		}
		elsewhere := w.t.TempDir()
		check(os.CopyFS(elsewhere, os.DirFS(w.dir())))
		for _, key := range must(filepath.Glob(filepath.Join(elsewhere, "ca", "*.key"))) {
			check(os.Chmod(key, 0o600))
		}
		w.do("certs", "issue", "client", "--dir", elsewhere, "ada=admin")
		asAdmin := w.acceptedKey(filepath.Join(elsewhere, "clients", "ada"))
		w.do("certs", "issue", "client", "ada=reader")
		w.followQuoted(revokeReplaced("ada"))
		w.keepOut(asAdmin)

		w.follow("certs auto on")
		app := &application{w: w, name: "app", dir: w.t.TempDir(), renewal: beforeUse}
		app.enrol()
		said := revokeReplaced("app")
		enrolled := w.acceptedKey(app.dir)
		w.followQuoted(said)
		w.keepOut(enrolled)

		// A new key in a file replaces nothing, so the rule for replaced keys does not apply.
		m := w.machines[0]
		if o := w.execute([]string{"certs", "renew", "--rekey", "node/" + m.id}); !strings.Contains(o.said, "the unused certificate") {
			w.t.Errorf("the new file is not called unused: %s", o.said)
		}
		said = revokeReplaced("node/" + m.id)
		served := w.acceptedKey(m.path("etc", "tls"))
		w.followQuoted(said)
		w.keepOut(served)
	})
}

func TestRevokingAFormerRoleSparesItsKey(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.foundWithFiles(1, "")
		w.signAnotherRole()
		w.checkNothingRemains()
	})
}

func TestANodeThatIsDownKeepsItsKey(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.foundWithFiles(3, "")
		m := w.machines[2]
		m.stop()
		w.awaitDown(m)
		if o := w.do("certs", "auto", "on"); strings.Contains(o.said, "revoke node/") {
			w.t.Errorf("the operator is told to revoke the only key of a node that is down: %s", o.said)
		}
		w.do("certs", "renew", "--rekey", "node/"+m.id)
		if o := w.tidal("certs", "revoke", "--replaced", "node/"+m.id); !o.refused() {
			w.t.Errorf("the key of a node that is down is revoked: %s", o.said)
		}
	})
}

func TestCheckFindsARevocationThatTheClusterHasLost(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.foundWithFiles(1, "--client ada=admin")
		if o := w.do("certs", "revoke", "ada"); !strings.Contains(o.said, "This cannot be undone.") {
			w.t.Errorf("a script is not told that the change is permanent: %s", o.said)
		}
		m := w.machines[0]
		m.stop()
		check(os.RemoveAll(m.path("volume", "data")))
		m.start()
		w.await("the new cluster does not answer", func() error { return w.tidal("status").err })
		revived := w.acceptedKey(filepath.Join(w.dir(), "clients", "ada"))
		// Without a folder, the check would make its handshakes outside the simulated network.
		w.followOutput(w.tidal("certs", "check", w.dir()).said)
		w.keepOut(revived)
	})
}

func TestARevokedKeyIsNotExported(t *testing.T) {
	t.Parallel()
	inWorld(t, 1, func(w *world) {
		w.do("certs", "gen", "--cluster", clusterName, "--dir", w.dir(), "--node", "a")
		key := w.currentCredentials()["nodes/a"].fingerprint()
		check(pki.RecordRevoked(w.t.Context(), w.dir(), []string{key}, time.Now()))
		if o := w.tidal("certs", "export", "pem", "--dir", w.dir(), "--node", "a", filepath.Join(w.home, "a.pem")); !o.refused() {
			w.t.Errorf("the export is not refused: %s", o.said)
		}
	})
}
