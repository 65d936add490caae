package nats_test

// This file has the damages of NATS that show only after a restart, and the applications that are no damage.

import (
	"context"
	"crypto/ed25519"
	cryptorand "crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"math/rand/v2"
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/node/kit/files"
)

// editFiles replaces a text in the file of each server. The servers notice that only at a reload or a restart.
func (n *damageableNATS) editFiles(t *testing.T, former, replacement string) {
	t.Helper()

	for _, server := range n.All {
		text := foreign.ReadFile(t, n.configPath(server))
		if !strings.Contains(text, former) {
			t.Fatalf("the file of server %s lacks %q", server.ID, former)
		}

		// A server may start at any moment. With an empty file it would run with the default settings.
		if err := files.Replace(n.configPath(server), []byte(strings.Replace(text, former, replacement, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
	}
}

// awaitOnEachServer waits until a page of each server's monitoring port has a text, or until it lacks it.
func (n *damageableNATS) awaitOnEachServer(t *testing.T, path, text string, isWanted bool) {
	t.Helper()

	for _, server := range n.All {
		damaged.AwaitServers(t, func() error {
			page, err := n.monitorPage(server, path)
			if err == nil && strings.Contains(string(page), text) != isWanted {
				return fmt.Errorf("server %s still answers: %s", server.ID, page)
			}

			return err
		})
	}
}

func (n *damageableNATS) reloadAll(t *testing.T) {
	t.Helper()

	for _, server := range n.All {
		if err := server.Process().Signal(syscall.SIGHUP); err != nil {
			t.Fatal(err)
		}
	}
}

// addUnsavedAccount leaves an account that the servers have and their files lack, as after a deployment of old files.
func (n *damageableNATS) addUnsavedAccount(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()
	const without, with = "accounts {", "accounts {\nunsaved {}"

	n.editFiles(t, without, with)
	n.reloadAll(t)
	n.awaitOnEachServer(t, "/accountz", "unsaved", true)
	n.editFiles(t, with, without)

	return func() {
		n.reloadAll(t)
		n.awaitOnEachServer(t, "/accountz", "unsaved", false)
	}
}

func (n *damageableNATS) breakFiles(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()
	const intact, broken = "accounts {", "no_such_block {"

	n.editFiles(t, intact, broken)

	return func() {
		n.editFiles(t, broken, intact)
		damaged.AwaitRevival(t, n.setup.Supervisor, n.CheckHealth)
	}
}

// blockLeafPorts stands in for a firewall rule that spares open connections: a restarted server listens elsewhere.
func (n *damageableNATS) blockLeafPorts(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	stopLeafNodes := n.startLeafNodes(t, "")
	usual, unreachable := ":"+n.leafPort+`"`, ":"+foreign.ReservePorts(t, 1)[0]+`"`
	n.editFiles(t, usual, unreachable)

	return func() {
		stopLeafNodes()
		n.editFiles(t, unreachable, usual)
		n.restartServersWithoutUsualLeafPort(t)
	}
}

// restartServersWithoutUsualLeafPort is needed because no reload moves that port.
func (n *damageableNATS) restartServersWithoutUsualLeafPort(t *testing.T) {
	t.Helper()

	for _, server := range n.All {
		page, err := n.monitorPage(server, "/varz")
		if err != nil || !strings.Contains(strings.ReplaceAll(string(page), " ", ""), `"port":`+n.leafPort) {
			server.Stop()
			damaged.AwaitRevival(t, n.setup.Supervisor, n.CheckHealth)
		}
	}
}

// expireLeafCertificates gives each server a file with a certificate that the leaf nodes would trust, had it not expired.
func (n *damageableNATS) expireLeafCertificates(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	certificate, key := n.makeExpiredCertificate(t)
	stopLeafNodes := n.startLeafNodes(t, certificate)

	formerFiles := map[string]string{}
	for _, server := range n.All {
		_, certificatePath, keyPath := n.Files(server)
		for path, text := range map[string]string{certificatePath: certificate, keyPath: key} {
			formerFiles[path] = foreign.ReadFile(t, path)
			foreign.WriteFile(t, path, text, 0o600)
		}
	}

	return func() {
		stopLeafNodes()
		for path, text := range formerFiles {
			foreign.WriteFile(t, path, text, 0o600)
		}

		// Not every version reloads the certificate of that port.
		for _, server := range n.All {
			server.Stop()
			damaged.AwaitRevival(t, n.setup.Supervisor, n.CheckHealth)
		}
	}
}

func (n *damageableNATS) makeExpiredCertificate(t *testing.T) (certificate, key string) {
	t.Helper()

	template := &x509.Certificate{NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(-time.Hour)}
	for _, server := range n.All {
		template.IPAddresses = append(template.IPAddresses, net.ParseIP(server.Host))
	}

	private := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	encodedCertificate, err := x509.CreateCertificate(cryptorand.Reader, template, template, private.Public(), private)
	if err != nil {
		t.Fatal(err)
	}
	encodedKey, err := x509.MarshalPKCS8PrivateKey(private)
	if err != nil {
		t.Fatal(err)
	}

	certificate = string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: encodedCertificate}))
	return certificate, string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: encodedKey}))
}

// startLeafNodes gives each server a leaf node that knows no other server.
func (n *damageableNATS) startLeafNodes(t *testing.T, alsoTrusted string) (stop func()) {
	t.Helper()

	dir := t.TempDir()
	bundlePath, _, _ := n.Files(n.All[0])
	trustedPath := filepath.Join(dir, "trusted.crt")
	foreign.WriteFile(t, trustedPath, foreign.ReadFile(t, bundlePath)+alsoTrusted, 0o600)

	var leafNodes []*foreign.Service
	for _, hub := range n.All {
		leaf := &foreign.Service{ID: "leaf-of-" + hub.ID, Log: filepath.Join(dir, hub.ID+".log")}
		address := fmt.Sprintf("tls://%s:%s@%s", natsUserOf(natsOwnAccount), natsPassword, net.JoinHostPort(hub.Host, n.leafPort))
		config := fmt.Sprintf("server_name: %s\nlisten: \"127.0.0.1:-1\"\nleafnodes { remotes: [{url: %q, tls {ca_file: %q}}] }\n", leaf.ID, address, trustedPath)

		configPath := filepath.Join(dir, hub.ID+".conf")
		foreign.WriteFile(t, configPath, config, 0o600)
		n.Launch(t, leaf, n.version.program, "--config", configPath)
		leafNodes = append(leafNodes, leaf)
	}
	n.awaitOnEachServer(t, "/leafz", "leaf-of-", true)

	return func() {
		for _, leaf := range leafNodes {
			leaf.Stop()
		}
	}
}

// runApplications keeps creating a stream with a consumer, and deletes it again. Every second one reuses a name, with
// fewer messages than before. Each request may fail, because its server may be restarting.
func (n *damageableNATS) runApplications(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()
	client := n.accounts[natsOwnAccount]

	nameIn := func(round int) string { return fmt.Sprintf("JOBS%d", round*(round%2)) }
	deleteStream := func(round int) { removeNATSStream(t, client, nameIn(round)) }

	return damaged.RepeatInBackground(t, deleteStream, func(round int) {
		_, _ = askNATSOnce(func(ctx context.Context) (jetstream.Consumer, error) {
			stream, err := client.CreateStream(ctx, jetstream.StreamConfig{Name: nameIn(round), Replicas: 3})
			if err != nil {
				return nil, err
			}
			for range max(1, 100-round) {
				_, _ = client.Publish(ctx, nameIn(round), nil)
			}

			return stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "WORKER"})
		})
	})
}
