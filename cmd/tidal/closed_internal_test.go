//go:build unix

package main

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
)

// This file holds the tests of who gets into a cluster whose operator has taken the defaults.

// withCertificateOf returns the flags that make a command use the files in a folder below the site's.
func withCertificateOf(folder string) string {
	return " --endpoint https://192.0.2.1:8433 --ca DIR/certs/bundle.crt --cert DIR/" + folder + "/tls.crt --key DIR/" + folder + "/tls.key"
}

// replaceCluster gives every node an empty disk, so that they form a new cluster with the same certificates.
func (s *site) replaceCluster() {
	s.Helper()
	for _, machine := range s.machines {
		machine.powerOff()
	}
	for id, machine := range s.machines {
		s.check(os.RemoveAll(machine.options.Config.Node.Data))
		machine.options.Disk = vfs.NewMem()
		s.boot(id)
	}
	s.do("context reset")
	s.do("wait ready")
}

func TestNewClientReachesOnlyTheTablesThatItsCommandNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		s.do("tables create payroll")
		s.expect("rows put orders k v"+withCertificateOf("certs/clients/shop"), 5, "tidal access grant shop=writer --table orders")

		s.expect("certs issue client monitor=reader", 0, "reaches no table until `tidal access grant monitor=reader --table NAME`")
		s.expect("rows list orders"+withCertificateOf("certs/clients/monitor"), 5, "no grant")

		s.expect("certs issue client billing=writer --table orders", 0, "reaches only these tables.*: orders")
		s.do("rows put orders k v" + withCertificateOf("certs/clients/billing"))
		s.expect("rows list payroll"+withCertificateOf("certs/clients/billing"), 5, "no grant")
		s.expect("certs issue client billing=reader --table orders --overwrite", 7, "nothing was written: .*would take rights")
		s.expect("certs issue client boss=admin --table orders", 2, "an admin reaches every table")

		s.do("certs csr --dir DIR/host --cluster x --client report=reader")
		s.expect("certs sign DIR/host/clients/report/tls.csr --client report=reader --table payroll", 0, "reaches only these tables.*: payroll")

		s.do("certs auto on")
		s.expect("certs token client job=reader", 0, "reaches no table until")
		for range 2 { // Each instance of an application takes a token of its own.
			s.expect("certs token client archive=reader --table *", 0, "reaches every table")
		}
	})
}

func TestMonitorWithoutGrantsLearnsOfATableThatDoesNotServe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		asMonitor := withCertificateOf("certs/clients/audit")
		s.do("check" + asMonitor)

		admin := s.connect("admin")
		_, _, err := admin.PutTable(s.Context(), "payroll", api.TableSettings{Restore: "unfinished"})
		s.check(err)
		s.pass(5 * time.Second)

		if output := s.expect("check"+asMonitor, 10, "has closed 1 table that this client may not see"); strings.Contains(output, "payroll") {
			t.Errorf("the monitor learns the table's name:\n%s", output)
		}
	})
}

func TestMisspeltGrantIsReportedAndARightOneIsNot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		s.expect("certs issue client billing=writer --table ordres", 0, "warning: table ordres does not exist")
		s.expect("access grant shop=writer --table ordres", 0, "warning: table ordres does not exist")
		s.expect("access grant shpo=writer --table orders", 0, "warning: client shpo is unknown")

		// The client audit has a certificate in the authority's directory, and has never connected.
		s.expect("access grant audit=reader --table orders", 0, `^cluster x\nclient audit reaches only these tables\n.*\naudit +orders +reader +- +-\n$`)
	})
}

func TestCertificateWithATableIsNotWrittenWithoutItsCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		for _, machine := range s.machines {
			machine.powerOff()
		}

		s.expect("certs issue client billing=writer --table orders", 4, "later run `tidal access grant billing=writer --table orders`")
		if _, err := os.Stat(filepath.Join(s.dir, "certs", "clients", "billing")); err == nil {
			t.Error("the certificate was written without its grant")
		}
		s.expect("certs issue client billing=writer", 0, "reaches no table until `tidal access grant billing=writer")
	})
}

func TestRestoreKeepsTheDefaultOfTheClusterThatItReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		const write = "rows put orders k v"
		asShop := withCertificateOf("certs/clients/shop")
		s.do("backup create DIR/closed.gz")
		s.do("access default all --yes")
		s.do("backup create DIR/open.gz")
		s.do("access grant audit=reader --table orders")
		s.do("backup create DIR/confined.gz --table orders" + withCertificateOf("certs/clients/audit"))

		// The operator has worked on a machine without the authority's directory.
		records, err := filepath.Glob(filepath.Join(s.dir, "certs", "grants-*.json"))
		s.check(err)
		s.check(os.Remove(records[0]))

		s.replaceCluster()
		s.do("backup restore DIR/closed.gz")
		s.expect(write+asShop, 5, "no grant")

		s.do("tables remove orders --yes")
		s.expect("backup restore DIR/confined.gz", 0, "warning: .*here it reaches none")
		s.expect(write+asShop, 5, "no grant")

		s.do("tables remove orders --yes")
		s.do("tables create protected")
		s.expect("backup restore DIR/open.gz", 0, "warning: .*here it reaches none")
		s.expect(write+asShop, 5, "no grant")

		s.replaceCluster()
		s.expect("backup restore DIR/open.gz", 0, "a client without grants will reach every table")
		s.do(write + asShop)
	})
}

func TestRestoreKeepsOutWhatWasRevokedAfterItsBackup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		s.do("certs issue client stolen=reader serial=reader kept=reader --table orders")
		s.do("certs auto on")
		s.do("certs enrol " + lastWord(s.expect("certs token client enrolled=reader --table orders", 0, "")) + " --dir DIR/enrolled")
		s.do("backup create DIR/b.gz")

		s.do("certs revoke stolen")
		s.do("certs revoke DIR/certs/clients/serial/tls.crt --serial-only")
		listed := regexp.MustCompile(`(?m)^enrolled +reader +(\w+)`).FindStringSubmatch(s.expect("certs enrolled", 0, "\nenrolled +reader"))
		s.expect("certs revoke "+listed[1], 0, "the enrolled key "+listed[1]+" of client enrolled is revoked")
		s.do("certs issue node a=192.0.2.1 b=192.0.2.2 c=192.0.2.3 --overwrite")
		for id := range s.machines {
			s.machines[id].powerOff()
			s.check(os.RemoveAll(s.machines[id].options.Config.TLSDir()))
		}

		s.replaceCluster()
		s.expect("backup restore DIR/b.gz", 0, "repeated 3 revocations")
		s.do("rows list orders" + withCertificateOf("certs/clients/kept"))
		s.expect("rows list orders"+withCertificateOf("certs/clients/stolen"), 5, "")
		s.expect("rows list orders"+withCertificateOf("certs/clients/serial"), 5, "")
		s.expect("rows list orders"+withCertificateOf("enrolled"), 5, "")
	})
}

func TestRestoreTakesTheNewerOfTheBackupsAndTheRecordedGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		s.do("certs issue client former=reader --table orders")
		s.do("backup create DIR/before.gz")
		s.pass(time.Second)
		s.do("access revoke former --all")
		s.pass(time.Second)
		s.do("certs issue client later=reader --table orders")
		s.do("backup create DIR/after.gz")

		s.replaceCluster()
		s.expect("backup restore DIR/before.gz", 0, "newer than those of the backup")
		s.expect("rows list orders"+withCertificateOf("certs/clients/former"), 5, "no grant")

		s.replaceCluster()
		s.do("backup restore DIR/after.gz")
		s.do("rows list orders" + withCertificateOf("certs/clients/later"))
	})
}

func TestRemovedNodeLosesItsKeyAlsoIfNobodyWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newClosedSite(t)
		s.do("tables remove orders --yes")
		s.do("backup create DIR/b.gz")
		s.expect("node remove c", 7, "not confirmed")

		s.do("node remove c --yes --no-wait")
		s.pass(2 * time.Minute)
		s.expect("certs revoked", 0, "key of node c: removed from the cluster .* refused")

		// The repeated command destroys nothing, and records the key for the restore.
		s.do("node remove c")
		s.replaceCluster()
		s.expect("backup restore DIR/b.gz", 0, "repeated 1 revocation")
	})
}
