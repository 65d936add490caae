//go:build unix

package life_test

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/pki"
)

const stepsPerLife = 6

// step is a procedure or an accident.
type step struct {
	name string
	run  func(*world)
}

func steps() []step {
	return []step{
		{"renew", (*world).renew},
		{"rotate", (*world).rotate},
		{"new token", (*world).newToken},
		{"forget", (*world).forget},
		{"add a node", (*world).addNode},
		{"remove a node", (*world).removeNode},
		{"change an issuer", (*world).changeIssuer},
		{"add a name", (*world).addName},
		{"change addresses in turn", (*world).changeAddresses},
		{"change all addresses", (*world).changeAllAddresses},
		{"back up", (*world).takeBackup},
		{"lose a volume", (*world).loseVolume},
		{"lose a majority", (*world).loseMajority},
		{"lose all disks", (*world).loseAllDisks},
		{"lose the laptop", (*world).loseLaptop},
		{"steal a disk", (*world).stealDisk},
		{"steal the directory", (*world).stealDirectory},
		{"fill the disks", (*world).fillDisks},
		{"switch off", (*world).switchOffForMonths},
	}
}

// found creates a cluster of three nodes with an application of each kind, under a root that has 200 days left.
func (w *world) found() {
	const rootLife, left = 3650 * day, 200 * day
	must(pki.InitCA(w.t.Context(), w.dir(), clusterName, pki.Scope{}, time.Now()))
	w.wait(rootLife - left)
	w.do("certs", "renew", "--dir", w.dir(), "ca")
	for range 3 {
		w.newMachine()
	}
	w.create()
	w.do("certs", "auto", "on", "--dir", w.dir(), "--cert-ttl", life.String())
	cl, _ := w.admin()
	defer cl.Close()
	_, _, err := cl.PutTable(w.t.Context(), table, api.TableSettings{NoHistory: true})
	check(err)
	w.switchOffFor(31 * day) // the first certificates have the default lifetime
	for range renewalKinds {
		w.addApplication()
	}
	w.checkWhole()
}

func (w *world) take(s step) {
	w.t.Helper()
	w.logf("STEP %s", s.name)
	s.run(w)
	w.checkWhole()
	w.wait(2 * life)
	w.checkWhole()
}

// live founds a cluster with automatic certificates, and calls f.
func live(t *testing.T, seed uint64, f func(*world)) {
	t.Helper()
	inWorld(t, seed, func(w *world) {
		w.found()
		f(w)
	})
}

// inWorld calls f with an empty world in virtual time. After a failure it logs the end of the transcript, and writes all of
// it into the folder TIDAL_LIFE_LOGS, if that is set.
func inWorld(t *testing.T, seed uint64, f func(*world)) {
	t.Helper()
	log := &transcript{}
	t.Cleanup(func() {
		const shown = 8 << 10
		if text := log.String(); t.Failed() {
			t.Log(text[max(0, len(text)-shown):])
			if dir := os.Getenv("TIDAL_LIFE_LOGS"); dir != "" {
				check(os.WriteFile(dir+"/"+strings.ReplaceAll(t.Name(), "/", "-")+".log", []byte(text), 0o600))
			}
		}
	})
	synctest.Test(t, func(t *testing.T) {
		f(newWorld(t, seed, log))
	})
}

func TestCertificatesHoldThroughALife(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	for seed := range tier.Seeds(t, 1, 4, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			live(t, seed, func(w *world) {
				firstRootEnd := w.rootEnd()
				for range stepsPerLife {
					w.take(pick(w, steps()))
				}
				if left := time.Until(firstRootEnd); left > 0 {
					w.take(step{"outlast the first root", func(w *world) { w.switchOffFor(left + day) }})
				}
			})
		})
	}
}

// This is the shortest life, for `make test`. The longer ones begin in the same way.
func TestClusterIsWholeAfterItsFirstCertificatesHaveExpired(t *testing.T) {
	t.Parallel()
	live(t, 1, (*world).checkWhole)
}

func TestEachStepLeavesTheClusterWhole(t *testing.T) {
	t.Parallel()
	tier.SkipBelow(t, tier.Release)
	for _, s := range steps() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			live(t, 1, func(w *world) { w.take(s) })
		})
	}
}
