package main

import (
	"archive/zip"
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/plans"
)

// This test works with the files that commands of each release have left with an
// operator: contexts, a saved plan, journals of rolls, and certificates whose authority is
// being rotated. TestReleasedDataIsRecorded of e2e/released writes them.
func TestReleasedOperatorFilesStillWork(t *testing.T) {
	for _, version := range releases(t) {
		if version == *record { // e2e/released may be writing it
			continue
		}
		t.Run(version, func(t *testing.T) {
			z, err := zip.OpenReader(filepath.Join(releasedDir, version, "operator.zip"))
			if err != nil {
				t.Fatal(err)
			}
			defer z.Close()
			dir := t.TempDir()
			if err = os.CopyFS(dir, z); err != nil {
				t.Fatal(err)
			}
			t.Chdir(dir)
			for _, f := range z.File { // which the copy has not kept
				if err = os.Chmod(f.Name, f.Mode().Perm()); err != nil {
					t.Fatal(err)
				}
			}
			releasedContexts(t)
			releasedRolls(t)
			releasedCerts(t)
		})
	}
}

func releasedContexts(t *testing.T) {
	t.Helper()
	file, err := contexts.ReadContexts("config.toml")
	if err != nil {
		t.Fatal(err)
	}
	prod, dev := file.Clusters["prod"], file.Clusters["dev"]
	if file.Current != "prod" || len(prod.Endpoints) != 2 || prod.Roll.Settle != "30s" || len(dev.Endpoints) != 1 || dev.Key != "dev/certs/clients/admin/tls.key" {
		t.Errorf("the contexts are %+v", file)
	}
}

// releasedRolls ends a roll that was paused, and carries out a plan that was saved.
func releasedRolls(t *testing.T) {
	t.Helper()
	tidal := func(args ...string) []byte {
		t.Helper()
		var stdout, stderr bytes.Buffer
		env := func(name string) (string, bool) { return "config.toml", name == "TIDAL_CONFIG" }
		if code := run(t.Context(), append([]string{"tidal", "roll"}, args...), nil, &stdout, &stderr, env); code != int(fault.OK) {
			t.Fatalf("tidal roll %v: exit %d\n%s%s", args, code, stdout.Bytes(), stderr.Bytes())
		}
		return stdout.Bytes()
	}
	tidal("resume", "--cluster", "paused")
	tidal("--cluster", "planned", "--plan", "plan.json", "--yes")
	for node, want := range map[string]int{"paused-a": 1, "paused-b": 1, "planned-a": 2, "planned-b": 2} {
		text, err := os.ReadFile(filepath.Join(node, "run"))
		if err != nil || strings.Count(string(text), "more") != want {
			t.Errorf("%s was not restarted %d times: %q, %v", node, want, text, err)
		}
	}
	for cluster, want := range map[string]int{"paused": 1, "planned": 2} {
		var list api.RollList
		if err := json.Unmarshal(tidal("history", "--cluster", cluster, "-o", "json"), &list); err != nil || len(list.Rolls) != want || list.Rolls[0].Status != api.RollDone {
			t.Errorf("the rolls of %s are %+v, %v", cluster, list, err)
		}
	}
}

// releasedCerts ends a rotation at the time when it began, whatever has expired since.
func releasedCerts(t *testing.T) {
	t.Helper()
	const dir = "dev/certs"
	text, err := os.ReadFile("plan.json")
	if err != nil {
		t.Fatal(err)
	}
	var made plans.Plan
	if err = json.Unmarshal(text, &made); err != nil {
		t.Fatal(err)
	}
	now := made.Made
	r, err := pki.RotationIn(t.Context(), dir, now)
	if err != nil || r.Old == "" || r.New == "" || r.Old == r.New {
		t.Errorf("the rotation is %+v, %v", r, err)
	}
	if _, err = pki.EndTrust(t.Context(), dir, now); err != nil {
		t.Error(err)
	}
	if _, err = pki.RetireAuthority(dir); err != nil {
		t.Error(err)
	}
	if _, err = pki.Renew(t.Context(), dir, pki.Renewal{All: true}, now); err != nil {
		t.Error(err)
	}
	all, err := pki.Survey(dir, now)
	if err != nil || len(all) < 4 || pki.Worst(all) != pki.StateOK {
		t.Errorf("the certificates are %+v, %v", all, err)
	}
	if _, err = pki.LoadServer(pki.NodeFiles(dir, "a"), "dev", "a", now); err != nil {
		t.Error(err)
	}
}
