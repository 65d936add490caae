package released_test

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/pki"
)

// renewEverything also replaces the keys, so that the nodes' original files exist nowhere else.
const renewEverything = "certs renew --all --rekey"

// recordFinishedDelivery records another system's nodes and their operator's folder after a renewal.
func recordFinishedDelivery(t *testing.T, path string) {
	t.Helper()
	site := newDeliverySite(t)
	site.setUpByHand(t)

	site.tidal(t, renewEverything, 0, "roll 1 is done")
	site.save(t, path)
}

// recordPausedDelivery records a renewal that has finished node a. It has paused at node b, which ignored its reload
// and got its former files back.
func recordPausedDelivery(t *testing.T, path string) {
	t.Helper()
	site := newDeliverySite(t)
	site.setUpByHand(t)

	site.setReload(t, "b", "true")
	site.tidal(t, renewEverything, 8, "node b .*former files are back")
	site.setReload(t, "b", workingReload)
	site.save(t, path)
}

// recordKilledDelivery records a renewal that has finished node a. It was killed when node b had its new files, and
// had not loaded them yet.
func recordKilledDelivery(t *testing.T, path string) {
	t.Helper()
	site := newDeliverySite(t)
	site.setUpByHand(t)

	// The parent of the reload's shell is the command of tidal.
	site.setReload(t, "b", "kill -KILL $PPID")
	site.tidal(t, renewEverything, killedBySignal, "these nodes get new files")
	site.setReload(t, "b", workingReload)
	site.save(t, path)
}

// The recorded certificates become due and expire, so this test and the next hold for any of these states. Only the
// root has to be valid, and it lasts ten years.
func TestReleasedDeliveriesAreCheckedAndRenewedAgain(t *testing.T) {
	t.Parallel()
	forEachRecord(t, "delivery-finished.zip", checkFinishedDelivery)
}

func TestReleasedDeliveriesResumeAndFinish(t *testing.T) {
	t.Parallel()
	t.Run("paused", func(t *testing.T) {
		t.Parallel()
		forEachRecord(t, "delivery-paused.zip", checkUnfinishedDelivery)
	})
	t.Run("killed", func(t *testing.T) {
		t.Parallel()
		forEachRecord(t, "delivery-killed.zip", checkUnfinishedDelivery)
	})
}

func checkFinishedDelivery(t *testing.T, path string) {
	t.Helper()
	site := openDeliverySite(t, path)
	recorded := rig.LeafIn(t, site.path("a/loaded"))

	if stale := staleNodes(t, site); len(stale) > 0 {
		t.Errorf("certs check finds old certificates on %v", stale)
	}
	if !pki.Due(recorded, time.Now()) {
		site.tidal(t, "certs check", 0, `served +a +ok`)
	}

	// --all leaves out the intermediate authority, which lasts two years.
	_, err := harness.Output(t.Context(), rig.Binary(t), "certs", "renew", "ca", "--dir", site.path("certs"))
	must(t, err)
	site.tidal(t, renewEverything, 0, "roll 2 is done")
	if rig.LeafIn(t, site.path("a/loaded")).Equal(recorded) {
		t.Error("node a still has its recorded certificate")
	}
	wantDelivered(t, site)
}

func checkUnfinishedDelivery(t *testing.T, path string) {
	t.Helper()
	site := openDeliverySite(t, path)
	if stale := staleNodes(t, site); len(stale) != 1 || stale[0] != "b" {
		t.Errorf("certs check finds old certificates on %v, want only b", stale)
	}

	site.tidal(t, "certs renew", 0, "roll 1 is done")
	wantDelivered(t, site)
}

// staleNodes returns the nodes that, according to `certs check`, do not serve the certificate in the operator's folder.
func staleNodes(t *testing.T, site *deliverySite) (stale []string) {
	t.Helper()
	// The exit code depends on the date.
	output, exit := site.command(t, "certs check -o json").Output()
	var report struct {
		Certificates []struct {
			Name          string
			Stale, Silent bool
		}
	}
	if err := json.Unmarshal(output, &report); err != nil || len(report.Certificates) == 0 {
		t.Fatalf("certs check has ended with %v, and printed %q: %v", exit, output, err)
	}

	for _, certificate := range report.Certificates {
		if certificate.Stale || certificate.Silent {
			stale = append(stale, certificate.Name)
		}
	}
	return stale
}

// wantDelivered requires that each node uses the files of the operator's folder, and still has its original ones.
func wantDelivered(t *testing.T, site *deliverySite) {
	t.Helper()
	site.tidal(t, "certs check", 0, `served +b +ok`)

	for _, node := range deliveryNodes {
		issued := harness.Certs(site.path("certs")).Node(node)
		for _, file := range []string{issued.CA, issued.Cert, issued.Key} {
			name := filepath.Base(file)
			wantSameContentAndMode(t, site.path(node, "tls", name), file)
			wantSameContentAndMode(t, site.path(node, "tls/.tidal/original", name), site.path(node, "first", name))
		}
		if _, err := os.Lstat(site.path(node, "tls/.tidal/previous")); err == nil {
			t.Errorf("the files of node %s are not confirmed", node)
		}
	}
}

func wantSameContentAndMode(t *testing.T, path, model string) {
	t.Helper()
	text, err := os.ReadFile(path)
	must(t, err)
	wantedText, err := os.ReadFile(model)
	must(t, err)
	if !bytes.Equal(text, wantedText) {
		t.Errorf("%s differs from %s", path, model)
	}

	info, err := os.Stat(path)
	must(t, err)
	wantedInfo, err := os.Stat(model)
	must(t, err)
	if info.Mode() != wantedInfo.Mode() {
		t.Errorf("%s has the mode %v, want %v", path, info.Mode(), wantedInfo.Mode())
	}
}
