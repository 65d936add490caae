package patroni_test

// This file has the damages of Patroni that show only after a restart, and its busy applications.

import (
	cryptorand "crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
)

// editOnEachNode edits a file in each node's home, and tells no server about it.
func (p *damageablePatroni) editOnEachNode(t *testing.T, name string, edit func(node *foreign.Service, text string) string) (repair func()) {
	t.Helper()

	return damaged.ChangeUntilRepair(t, p.All, func(node *foreign.Service) (undo func()) {
		path := filepath.Join(p.Dir, node.ID, name)
		original, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		// The file exists, so it keeps its owner and its mode.
		write := func(text string) {
			if writeErr := os.WriteFile(path, []byte(text), 0o600); writeErr != nil {
				t.Fatal(writeErr)
			}
		}

		write(edit(node, string(original)))
		return func() { write(string(original)) }
	})
}

func (p *damageablePatroni) replaceInSettings(t *testing.T, old, replacement string) (repair func()) {
	t.Helper()

	return p.editOnEachNode(t, "patroni.yml", func(_ *foreign.Service, text string) string {
		return strings.ReplaceAll(text, old, replacement)
	})
}

// addUnsavedHostRule edits pg_hba.conf by hand. Patroni writes that file anew at each start.
func (p *damageablePatroni) addUnsavedHostRule(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return p.editOnEachNode(t, "data/pg_hba.conf", func(_ *foreign.Service, text string) string {
		return text + "host shop app 127.0.0.0/8 scram-sha-256\n"
	})
}

func (p *damageablePatroni) overrideSetting(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return p.replaceInSettings(t, `"unix_socket_directories"`, `"full_page_writes":"off","unix_socket_directories"`)
}

// eraseDataAtNextStart stands in for a volume that a reboot does not mount. Patroni then clones the leader.
func (p *damageablePatroni) eraseDataAtNextStart(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return damaged.ChangeUntilRepair(t, p.All, func(node *foreign.Service) (undo func()) {
		original := node.Argv
		node.Argv = append([]string{"sh", "-c", `rm -r "$0" && exec "$@"`, filepath.Join(p.Dir, node.ID, "data")}, original...)
		return func() { node.Argv = original }
	})
}

// lockReplicasOut stands in for a firewall that a boot loads. A replica works with it, and fails only as a primary.
func (p *damageablePatroni) lockReplicasOut(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return p.replaceInSettings(t, "replicator 127.0.0.0/8", "replicator 127.255.255.254/32")
}

func (p *damageablePatroni) breakSettingsFile(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	return p.replaceInSettings(t, `"scope":`, `"scope"::[`)
}

// installExpiredCertificate replaces the file that PostgreSQL has loaded by a certificate for the same key.
func (p *damageablePatroni) installExpiredCertificate(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	restoreFiles := p.editOnEachNode(t, "tls.crt", func(node *foreign.Service, _ string) string {
		home := filepath.Join(p.Dir, node.ID)
		pair, err := tls.LoadX509KeyPair(filepath.Join(home, "tls.crt"), filepath.Join(home, "tls.key"))
		if err != nil {
			t.Fatal(err)
		}

		expired := *pair.Leaf
		expired.NotAfter = expired.NotBefore
		encoded, err := x509.CreateCertificate(cryptorand.Reader, &expired, &expired, expired.PublicKey, pair.PrivateKey)
		if err != nil {
			t.Fatal(err)
		}

		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: encoded}))
	})

	// A primary also reads the file without a restart, because Patroni reloads it when its synchronous standby changes.
	return func() {
		restoreFiles()
		damaged.AwaitServers(t, p.CheckHealth)
		for _, node := range p.All {
			p.signalPostgreSQL(node, syscall.SIGHUP)
		}
	}
}

// runApplications creates and deletes roles, databases and slots.
func (p *damageablePatroni) runApplications(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	executeEach := func(number int, statements ...string) error {
		primary, err := p.findPrimary()
		if err != nil {
			return err
		}

		for _, statement := range statements {
			err = errors.Join(err, p.execute(primary, strings.ReplaceAll(statement, "NAME", fmt.Sprint("tenant_", number))))
		}
		return err
	}

	// A database is slow to create, so only some tenants get one.
	create := func(number int) error {
		statements := []string{"create role NAME login in role pg_monitor"}
		if number%5 == 4 {
			statements = append(statements, "create database NAME", "select pg_create_physical_replication_slot('NAME')")
		}
		return executeEach(number, statements...)
	}

	remove := func(number int) error {
		const dropSlot = "select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = 'NAME'"
		return executeEach(number, "drop role NAME", "drop database if exists NAME", dropSlot)
	}

	return damaged.CreateAndDeleteUntilRepair(t, create, remove)
}
