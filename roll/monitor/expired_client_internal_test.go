package monitor

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"os"
	"path/filepath"
	"testing"
	"time"

	"tidal/roll/recipe/probed"
)

func writeExpiredCertificate(t *testing.T) (path string) {
	t.Helper()
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	template := &x509.Certificate{NotBefore: time.Now().Add(-2 * time.Hour), NotAfter: time.Now().Add(-time.Hour)}
	encoded, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}

	path = filepath.Join(t.TempDir(), "operator.crt")
	if err = os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: encoded}), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestExpiredClientCertificateCountsAsALockoutOnlyIfNoNodeAnswers(t *testing.T) {
	var report Report
	report.target.Cert = writeExpiredCertificate(t)
	report.Nodes = []probed.Node{{Node: "a", State: probed.Down}, {Node: "b", State: probed.Down}}
	if report.checkNotLockedOut() == nil {
		t.Error("no node answers, and the certificate is not blamed")
	}

	report.Nodes[1].State = probed.Serving
	if err := report.checkNotLockedOut(); err != nil {
		t.Errorf("node b answers: %v", err)
	}
}
