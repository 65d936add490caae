package patroni

import (
	"encoding/pem"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"

	"tidal/roll/internal/system"
)

func writeFile(t *testing.T, name string, content []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, content, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestRecipeDecidesTheTargetAndTLSAndTheEnvironmentThePassword(t *testing.T) {
	// This server exists only for its certificate.
	server := httptest.NewTLSServer(nil)
	server.Close()
	ca := writeFile(t, "it's a ca.crt", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))

	t.Setenv("PGPASSFILE", writeFile(t, "pgpass", []byte("other:*:*:*:wrong\ndb:5433:app:ann:secret\n")))
	t.Setenv("PGPASSWORD", "")
	t.Setenv("PGHOST", "other")
	t.Setenv("PGSSLMODE", "disable")
	t.Setenv("PGOPTIONS", "-c synchronous_commit=off")

	withCA := &client{recipe: system.Recipe{CA: ca}}
	config, err := withCA.connectionConfig(databaseServer{host: "db", port: "5433", user: "ann", database: "app"})
	if err != nil {
		t.Fatal(err)
	}

	if config.Host != "db" || config.Password != "secret" || config.RuntimeParams["options"] != "" {
		t.Errorf("the host is %s, the password %s, and the parameters are %v", config.Host, config.Password, config.RuntimeParams)
	}
	verifiesServer := config.TLSConfig != nil && !config.TLSConfig.InsecureSkipVerify && config.TLSConfig.ServerName == "db"
	if !verifiesServer || len(config.Fallbacks) > 0 {
		t.Errorf("the password could reach a server that is not verified: %+v, %+v", config.TLSConfig, config.Fallbacks)
	}
}
