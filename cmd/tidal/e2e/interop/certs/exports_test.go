package certs_test

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/pki"
)

func TestKeytoolReadsExportedStores(t *testing.T) {
	keytool := rig.Foreign(t, "keytool")
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	dir := t.TempDir()
	const password = "two words"
	passwordFile := filepath.Join(dir, "password")
	if err := os.WriteFile(passwordFile, []byte(password+"\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	keyStore := filepath.Join(dir, "admin.p12")
	trustStore := filepath.Join(dir, "trust.p12")
	export := []string{"certs", "export", "pkcs12", "--dir", c.Certs(), "--password-file", passwordFile}
	c.Exits(t, 0, append(export, keyStore, "--client", "admin"))
	c.Exits(t, 0, append(export, trustStore, "--truststore"))
	serial := strings.TrimLeft(pki.Serial(rig.LeafIn(t, filepath.Join(c.Certs(), "clients", "admin"))), "0")
	for _, tt := range []struct {
		store, action string
		want          []string
	}{
		{keyStore, "-list -v", []string{"PrivateKeyEntry", "Certificate chain length: 2", serial}},
		{keyStore, "-certreq -alias 1", []string{"CERTIFICATE REQUEST"}}, // It signs with the key.
		{trustStore, "-list", []string{"contains 1 entry", "trustedCertEntry"}},
	} {
		args := append(strings.Fields(tt.action), "-J-Duser.language=en", "-keystore", tt.store, "-storepass", password)
		out, err := harness.Output(t.Context(), keytool, args...)
		for _, want := range tt.want {
			if err != nil || !strings.Contains(out, want) {
				t.Errorf("keytool %s: %v, want %q in\n%s", tt.action, err, want, out)
			}
		}
	}
	if _, err := harness.Output(t.Context(), keytool, "-list", "-keystore", keyStore, "-storepass", "another"); err == nil {
		t.Error("another password opens the key store")
	}
}

// HAProxy serves one export, and presents another as a client of a node.
func TestHAProxyUsesExportedPEMFilesOnBothSides(t *testing.T) {
	haproxy := rig.Foreign(t, "haproxy")
	c := rig.NewCluster(t, rig.Options{Nodes: 1, Direct: true})
	c.StartAll(t)
	dir := t.TempDir()
	c.Exits(t, 0, []string{"certs", "export", "pem", dir + "/server.pem", "--node", "n1", "--dir", c.Certs()})
	c.Exits(t, 0, []string{"certs", "export", "pem", dir + "/client.pem", "--client", "admin", "--dir", c.Certs()})
	address := rig.FreePorts(t, 1)[0]
	settings := fmt.Sprintf(`global
  maxconn 20
listen tidal
  mode http
  timeout connect 1m
  timeout client 1m
  timeout server 1m
  bind %[1]s ssl crt %[2]s/server.pem
  server n1 %[3]s ssl crt %[2]s/client.pem ca-file %[4]s/bundle.crt verify required
`, address, dir, c.Nodes[0].Listen, c.Certs())
	if err := os.WriteFile(dir+"/haproxy.cfg", []byte(settings), 0o600); err != nil {
		t.Fatal(err)
	}
	rig.LaunchForeign(t, haproxy, "-db", "-f", dir+"/haproxy.cfg")
	web := http.Client{Transport: rig.Transport(c.TLS), Timeout: rig.Patience}
	defer web.CloseIdleConnections()
	rig.Eventually(t, rig.Patience, func() error {
		response, err := web.Get("https://" + address + "/v1/tables")
		if err != nil {
			return err
		}
		defer response.Body.Close()
		if body, _ := io.ReadAll(response.Body); response.StatusCode != http.StatusOK {
			return fmt.Errorf("status %d: %s", response.StatusCode, body)
		}
		return nil
	})
}
