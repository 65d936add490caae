package main

import (
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"tidal/pki"
	"tidal/pki/certrules"
)

// This file holds the commands that must not exit with 0 unless they have done what their names say.

func TestBackupThatWouldLackOrGainATableIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("tables create payroll")
		s.do("access grant audit=reader --table orders")
		const asAudit = " --endpoint https://192.0.2.1:8433 --ca DIR/certs/bundle.crt --cert DIR/certs/clients/audit/tls.crt --key DIR/certs/clients/audit/tls.key"

		s.expect("backup create DIR/b.gz"+asAudit, 5, "may not read all tables")
		s.expect("backup create DIR/b.gz --exclude payrol", 1, "no table payrol to exclude")
		s.expect("backup create DIR/b.gz --table orders"+asAudit, 0, "^full backup .* 1 table")
	})
}

func TestRestoreRefusesAnExcludedNameThatTheBackupLacks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("backup create DIR/b.gz")
		s.do("tables remove orders --yes")

		s.expect("backup restore DIR/b.gz --exclude order", 1, "no table order to exclude")
		s.expect("backup restore DIR/b.gz --exclude orders", 0, "restored 0 tables")
	})
}

func TestRenewalDeliversToTheClusterOfItsAuthority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.expect("certs renew node/a", 0, `(?m)^node +a +renewed .* yes$`)

		s.machines["c"].powerOff()
		s.pass(8 * time.Second)
		s.expect("certs renew --all --dir DIR/certs", 1, "node c is down")
		s.expect("certs renew --all --no-delivery", 0, "node c does not answer")
		s.expect("certs renew shop", 0, "next: copy")
	})
}

func TestCheckOfAFolderFailsUnlessEachNodeCouldStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("certs check DIR/certs")

		key := filepath.Join(s.dir, "certs/nodes/a/tls.key")
		s.check(os.Rename(key, key+".away"))
		s.pass(10 * time.Second)
		s.expect("certs check DIR/certs", 10, "node a: it cannot use its certificate files")
		s.expect("check", 10, "node a: it cannot use its certificate files")

		s.check(os.Rename(key+".away", key))
		s.machines["c"].powerOff()
		s.pass(10 * time.Second)
		s.expect("certs check DIR/certs", 10, "the files of node c are unknown")
	})
}

func TestRevocationThatWouldLeaveTheKeyValidIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		earlier, err := pki.ReadCert(pki.ClientFiles(filepath.Join(s.dir, "certs"), "shop").Cert)
		s.check(err)
		s.check(os.WriteFile(filepath.Join(s.dir, "earlier.crt"), certrules.EncodePEM(earlier), 0o600))
		s.do("certs renew shop")

		s.expect("certs revoke DIR/earlier.crt", 7, "the key would stay valid")
		s.expect("certs revoke "+pki.Serial(earlier), 7, "the key would stay valid")
		s.do("certs revoke DIR/earlier.crt --serial-only")
	})
}

func TestUndrainFailsIfTheNodeStillDrains(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newFaultSite(t, "xyz", nil)
		s.disks["c"].fill()
		s.pass(5 * time.Second)
		s.expect("node undrain c", 10, "still drains")
	})
}

func TestRevertThatLeavesRowsAsTheyAreFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("rows put orders session alive --ttl 1h")
		s.do("rows put orders price 1")
		s.pass(10 * time.Second)
		s.do("rows remove orders session")
		s.do("rows put orders price 2")

		s.expect("rows revert orders prize --to 5s --yes", 1, "selects no row")
		s.expect("rows revert orders --to 5s --yes", 10, "(?s)reverted 1 row.*still differs .* in 1 row")
		s.expect("rows revert orders price --to 5s --yes", 0, "nothing to revert")
	})
}

func TestMisspeltNameOfWhatIsToBeTakenAwayFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("access grant shop=writer --table orders")
		s.expect("access revoke shop --table order", 1, "no grant on table order")
		s.do("access revoke shop --table orders")
		s.expect("access revoke shop --table orders", 0, "nothing had to be changed")

		s.do("certs auto on")
		s.expect("certs names remove 192.0.2.77", 1, "no node has the name")
	})
}

func TestRevocationOfASerialFindsItsKeyOrIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		const mistyped = "00112233445566778899aabbccddeeff"
		s.expect("certs revoke "+mistyped, 7, "knows the key of the serial")
		s.do("certs revoke " + mistyped + " --serial-only")

		// Without the directory's records, only the node to which the client has connected knows its key.
		_, err := s.connect("audit").Tables(s.Context())
		s.check(err)
		path := pki.ClientFiles(filepath.Join(s.dir, "certs"), "audit").Cert
		connected, err := pki.ReadCert(path)
		s.check(err)
		s.check(os.RemoveAll(filepath.Dir(path)))
		s.check(os.Remove(filepath.Join(s.dir, "certs", "serials.jsonl")))
		s.expect("certs revoke "+pki.Serial(connected), 0, "every other certificate of its key")
	})
}

func TestNewKeyThatNobodyHasCopiedFailsTheCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		copied := filepath.Join(s.dir, "copied")
		s.check(os.CopyFS(copied, os.DirFS(filepath.Join(s.dir, "certs"))))
		keys, err := filepath.Glob(filepath.Join(copied, "*", "*.key"))
		s.check(err)
		ofHolders, err := filepath.Glob(filepath.Join(copied, "*", "*", "*.key"))
		s.check(err)
		for _, key := range append(keys, ofHolders...) {
			s.check(os.Chmod(key, 0o600))
		}

		s.expect("certs renew node/a --rekey --dir DIR/copied", 0, "next: copy")
		s.expect("certs check DIR/copied", 10, "node a")
	})
}

func TestSecretWithACertificateThatWouldBeRefusedIsNotExported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		s.do("certs export k8s audit --client audit --dir DIR/certs")
		s.do("certs revoke audit")
		s.expect("certs export k8s audit --client audit --dir DIR/certs", 7, "would be refused")
	})
}
