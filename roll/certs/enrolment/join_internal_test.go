package enrolment

import (
	"path/filepath"
	"testing"

	"tidal/node/api"
	"tidal/pki"
)

// A node with the configuration of another host would advertise an address that its new certificate lacks.
func TestJoinKeepsOnlyAConfigurationForTheHostOfTheToken(t *testing.T) {
	const advertise = "https://127.0.0.1:8433"
	dir := t.TempDir()
	path := filepath.Join(dir, "tidal.toml")
	id := pki.Identity{Cluster: "prod", Node: "d"}
	order := &api.TokenOrder{Advertise: advertise, Endpoints: []string{"https://127.0.0.1:8434"}}
	conf, err := joinConfig(id, order, filepath.Join(dir, "data"))
	if err != nil {
		t.Fatal(err)
	}
	if err = writeConfig(path, conf); err != nil {
		t.Fatal(err)
	}

	joiner := &Joiner{Env: func(string) (string, bool) { return "", false }}
	for address, want := range map[string]bool{advertise: true, "https://127.0.0.2:8433": false} {
		if _, keep, err := joiner.existingConfig(path, id, address); err != nil || keep != want {
			t.Errorf("for a token with %s, the configuration is kept: %t, %v", address, keep, err)
		}
	}
}
