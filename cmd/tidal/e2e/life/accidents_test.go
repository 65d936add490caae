//go:build unix

package life_test

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
	"tidal/roll/provision"
)

// This file holds the accidents, each with the manual's way back.

func (w *world) loseVolume() {
	m := pick(w, w.machines)
	old := copyKey("the key on the lost volume of node "+m.id, m.tlsDir())
	m.loseVolume()
	w.replace(m)
	w.keepOut(old)
}

// replace sets a node up again on an empty volume, over ssh or with a token.
func (w *world) replace(m *machine) {
	w.t.Helper()
	w.awaitDown(m)
	var replaced outcome
	w.await("node replace", func() error { // the other replicas may still be catching up
		replaced = w.tidal("node", "replace", "--yes", m.id)
		return replaced.err
	})

	isTokenOffered := strings.Contains(replaced.said, "tidal certs token node "+m.id)
	if !isTokenOffered || w.chance(2) {
		w.add(m)
		return
	}

	token := w.do("certs", "token", "node", m.id)
	if err := m.join(token.stdout); err != nil {
		w.t.Fatalf("the token of node %s is spent in vain: %v", m.id, err)
	}
	m.start()
}

func (w *world) stealDisk() {
	m := pick(w, w.machines)
	key := copyKey("the key on the stolen disk of node "+m.id, m.tlsDir())
	o, done := w.try("certs", "issuer", "remove", "--compromised", "--dir", w.dir(), "--yes", m.id)
	if !done {
		return
	}
	m.loseVolume()
	w.keepOut(key)
	w.replace(m)
	w.wait(api.RenewalInterval(life))
	for _, a := range w.apps {
		if strings.Contains(o.said, a.name) {
			a.restart()
		}
	}
	w.checkWhole()
	w.completeRotation()
}

func (w *world) stealDirectory() {
	keys := []*revokedKey{copyKey("the admin's key in the stolen directory", filepath.Dir(pki.ClientFiles(w.dir(), "admin").Key))}
	for _, m := range w.machines {
		keys = append(keys, copyKey("the key of node "+m.id+" before a rotation with --rekey", m.tlsDir()))
	}
	if len(w.machines) < 3 || !w.chance(3) {
		w.completeRotation("--rekey")
		w.keepOut(keys...)
		return
	}
	down := pick(w, w.machines)
	down.stop()
	w.awaitDown(down)
	if o := w.tidal("certs", "rotate", "--rekey"); !o.refused() {
		w.t.Fatalf("a rotation with --rekey begins while node %s is down: %s", down.id, o.said)
	}
	w.do("certs", "issuer", "add", w.runningMachine().id)
	w.do("certs", "rotate", "--rekey", "--force")
	w.keepOut(keys...)
	w.add(down)
	for _, a := range w.apps {
		a.restart()
	}
}

func (w *world) loseLaptop() {
	old := copyKey("the admin's key on the lost laptop", filepath.Dir(pki.ClientFiles(w.dir(), "admin").Key))
	w.home = w.t.TempDir()
	w.logf("tidal cluster reclaim")
	if _, err := provision.Reclaim(w.t.Context(), w.installer(w.machines...)); err != nil {
		w.t.Fatalf("cluster reclaim: %v; %s", err, contexts.HintOf(err))
	}
	w.completeRotation()
	w.keepOut(old)
	w.backup = nil // its keys are of no use under the new authority
}

// fillDisks lets no node store a certificate for two lifetimes. A folder in the file's place fails the write, as a full
// disk does.
func (w *world) fillDisks() {
	for _, m := range w.machines {
		file := filepath.Join(m.tlsDir(), certrules.CertFile)
		w.await("replace "+file, func() error { return errors.Join(os.Rename(file, file+".kept"), os.Mkdir(file, 0o700)) })
	}
	w.wait(2 * life)
	w.checkWhole()
	if said := w.tidal("status").said; !strings.Contains(said, "only in memory") {
		w.t.Fatalf("status does not warn of the full disks: %s", said)
	}
	metrics := must(w.get(w.t.Context(), appHost, w.apps[atStartOnly].loaded, w.machines[0].url()+"/metrics"))
	for _, sample := range []string{"tidal_cert_unsaved 1", "tidal_cert_renewal_failing 0", "tidal_cert_issuers "} {
		if !strings.Contains(string(metrics), "\n"+sample) {
			w.t.Fatalf("the metrics lack %q", sample)
		}
	}
	for _, m := range w.machines {
		file := filepath.Join(m.tlsDir(), certrules.CertFile)
		check(os.Remove(file))
		check(os.Rename(file+".kept", file))
	}
}

// switchOffForMonths keeps within the 13 months after which a client is not renewed.
func (w *world) switchOffForMonths() {
	w.switchOffFor(pick(w, []time.Duration{31 * day, 150 * day, 330 * day}))
}

func (w *world) switchOffFor(d time.Duration) {
	if w.rootEnd().Before(time.Now().Add(d + 30*day)) {
		if said := w.tidal("status").said; !strings.Contains(said, "`tidal certs rotate` replaces it") {
			w.t.Fatalf("status does not warn of the root's end, at %s: %s", w.rootEnd(), said)
		}
		w.completeRotation()
	}
	w.wait(time.Minute) // the nodes record the clients' last use once a minute
	w.switchOff()
	w.wait(d)
	w.switchOn()
	for _, a := range w.apps {
		a.restart()
	}
}

func (w *world) rootEnd() time.Time { return must(pki.ReadCert(authority.RootFile(w.dir()))).NotAfter }

// backupFile is a backup with what the operator knows of its time.
type backupFile struct {
	path    string
	revoked int      // number of the keys that were revoked before it
	keys    []string // of the applications
}

func (a *application) key() string { return copyKey(a.name, a.dir).fingerprint() }

func (w *world) takeBackup() {
	b := &backupFile{path: filepath.Join(w.t.TempDir(), "full.gz"), revoked: len(w.revoked)}
	for _, a := range w.apps {
		b.keys = append(b.keys, a.key())
	}
	w.do("backup", "create", b.path)
	w.backup = b
}

// loseAllDisks restores the last backup into a new cluster on the same machines.
func (w *world) loseAllDisks() {
	if w.backup == nil {
		w.takeBackup()
	}
	w.switchOff()
	for _, m := range w.machines {
		m.loseVolume()
	}
	if w.haveFirstFiles() && w.chance(2) {
		w.restoreOnFirstFiles()
	} else {
		w.create()
		w.do("backup", "restore", w.backup.path)
	}
	w.repeatRevocations(w.revoked[w.backup.revoked:])
	w.checkRevoked()
	for _, a := range w.apps {
		if slices.Contains(w.backup.keys, a.key()) {
			w.do("certs", "enrol", "--dir", a.dir, "--via", w.machines[0].url())
			a.restart()
		} else {
			a.enrol()
		}
	}
}

// haveFirstFiles reports whether the founders would form a cluster by themselves, under the present root.
func (w *world) haveFirstFiles() bool {
	bundle := string(must(os.ReadFile(authority.BundleFile(w.dir()))))
	return !slices.ContainsFunc(w.machines, func(m *machine) bool {
		keys, err := pki.LoadServer(pki.Files{CA: m.path("etc", "bundle.crt"), Cert: m.path("etc", "tls.crt"), Key: m.path("etc", "tls.key")}, clusterName, m.id, time.Now())
		founders := strings.Count(m.read(m.configFile()), "https://") - 1
		return err != nil || keys.Leaf().VerifyHostname(m.host) != nil || m.read(m.path("etc", "bundle.crt")) != bundle ||
			founders != len(w.machines) || strings.Contains(m.read(m.configFile()), "join")
	})
}

// restoreOnFirstFiles lets the nodes start by themselves, with keys that the backup may revoke.
func (w *world) restoreOnFirstFiles() {
	for _, m := range w.machines {
		m.start()
	}
	w.await("the founders form no cluster", func() error { return w.tidal("status").err })
	o := w.do("backup", "restore", w.backup.path)
	if !strings.Contains(o.said, "tidal certs auto on") {
		w.t.Fatalf("the restore does not name the next step: %s", o.said)
	}
	w.do("certs", "auto", "on", "--dir", w.dir())
	w.awaitNewKeys()
}

// repeatRevocations revokes what was revoked after a backup. A node that runs with such a key replaces it first.
func (w *world) repeatRevocations(keys []*revokedKey) {
	cl, _ := w.admin()
	defer cl.Close()
	for _, k := range keys {
		check(cl.Revoke(w.t.Context(), api.Revocation{Key: k.fingerprint(), Deferred: true}))
	}
	w.awaitNewKeys()
}

func (w *world) awaitNewKeys() {
	w.t.Helper()
	w.await("a node keeps a revoked key", func() error {
		if o := w.tidal("certs", "revoked"); o.err != nil || strings.Contains(o.stdout, "deferred") {
			return errors.Join(o.err, errors.New(o.stdout))
		}
		return nil
	})
}

// loseMajority recovers from one disk, right after a revocation, and follows the steps that the command prints.
func (w *world) loseMajority() {
	w.forget()
	w.takeBackup() // the survivor may have no replica of the table
	w.switchOff()
	survivor, all := pick(w, w.machines), w.machines
	var lost []*revokedKey
	for _, m := range all {
		if m != survivor {
			lost = append(lost, copyKey("the key on the lost disk of node "+m.id, m.tlsDir()))
			m.loseVolume()
		}
	}
	o := w.do("cluster", "recover", "--data", survivor.path("volume", "data"), "--yes")
	w.machines = []*machine{survivor}
	w.updateContext()
	survivor.start()
	w.await("the survivor does not serve", func() error { return w.tidal("certs", "issuer", "list").err })
	w.checkRevoked()
	if strings.Contains(o.said, "tidal certs issuer add "+survivor.id) {
		w.do("certs", "issuer", "add", "--dir", w.dir(), survivor.id)
	}
	for _, m := range all {
		if m != survivor {
			w.machines = append(w.machines, m)
			w.add(m)
		}
	}
	w.updateContext()
	w.keepOut(lost...)
	if strings.Contains(o.stdout, "the whole table") {
		w.do("backup", "restore", w.backup.path)
	}
	w.await("the replicas are not complete", func() error { return w.tidal("status").err })
	for _, a := range w.apps {
		a.restart()
	}
}
