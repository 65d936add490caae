package certs

import (
	"encoding/base64"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/standing"
)

func TestStepForPodsExportsTheirSecret(t *testing.T) {
	dir := t.TempDir()
	if _, err := pki.Gen(t.Context(), dir, pki.Plan{Cluster: "prod", Nodes: []pki.Node{{ID: "my-db-0"}}}, time.Now()); err != nil {
		t.Fatal(err)
	}
	inventory, err := authority.ReadInventory(dir)
	if err != nil {
		t.Fatal(err)
	}
	inventory.Members = []*authority.Member{{
		LocalStatus: api.LocalStatus{Node: "my-db-0", Certificates: &api.Certificates{Serial: "01"}},
		Address:     "https://my-db-0.peers.shop.svc.cluster.local:8433",
	}}
	var secret, said strings.Builder
	sh := console.App{Stdout: &secret, Stderr: &said, Env: func(string) (string, bool) { return "", false }}
	s := &standing.Standing{Inventory: inventory, Notes: &sh}
	s.Target.KubeContext = "east"
	s.NoteBacklog()

	step := regexp.MustCompile(`  (tidal certs export k8s) (\S+) (.*) \| kubectl --context east apply -f -`).FindStringSubmatch(said.String())
	if step == nil {
		t.Fatalf("no step leads to the pods:\n%s", &said)
	}
	program := &cli.App{Commands: []*cli.Command{Command(sh)}}
	flagsFirst := slices.Concat(strings.Fields(step[1]), strings.Fields(step[3]), step[2:3])
	if err = program.RunContext(t.Context(), flagsFirst); err != nil {
		t.Fatal(err)
	}
	chain, err := pki.PublicPEM(pki.NodeFiles(dir, "my-db-0").Cert)
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{"name: my-db-tls", "namespace: shop", base64.StdEncoding.EncodeToString(chain)} {
		if !strings.Contains(strings.ReplaceAll(secret.String(), `"`, ""), want) {
			t.Errorf("the Secret lacks %q", want)
		}
	}
}
