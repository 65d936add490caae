package dev

import (
	"archive/zip"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"tidal/roll/contexts"
)

// A dev cluster keeps its context, and takes none from another cluster.
func TestDevClusterTakesNoContextOfAnother(t *testing.T) {
	file := contexts.Contexts{Clusters: map[string]contexts.ClusterContext{"dev": {CA: "/a/ca"}, "dev-2": {CA: "/b/ca"}, "prod": {CA: "/p/ca"}}}
	for ca, want := range map[string]string{"/a/ca": "dev", "/b/ca": "dev-2", "/c/ca": "dev-3", "/p/ca": "dev-3"} {
		if got := freeContext(file, contexts.ClusterContext{CA: ca}); got != want {
			t.Errorf("%s: %s, want %s", ca, got, want)
		}
	}
	if got := freeContext(contexts.Contexts{}, contexts.ClusterContext{CA: "/a/ca"}); got != "dev" {
		t.Errorf("the first one is %s", got)
	}
}

// This test reads the dev.json of each release.
func TestReleasedDevStateStillLoads(t *testing.T) {
	archives, err := filepath.Glob("../../../testdata/released/*/operator.zip")
	if err != nil || len(archives) == 0 {
		t.Fatalf("%d archives: %v", len(archives), err)
	}
	for _, path := range archives {
		z, err := zip.OpenReader(path)
		if err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		if err = errors.Join(os.CopyFS(dir, z), z.Close()); err != nil {
			t.Fatal(err)
		}
		file, err := contexts.ReadContexts(filepath.Join(dir, "config.toml"))
		if err != nil {
			t.Fatal(err)
		}
		f, err := readFleet(filepath.Join(dir, "dev"))
		if err != nil {
			t.Fatal(err)
		}
		if n := f.state.Nodes; len(n) != 1 || n[0].ID != "a" || n[0].url() != file.Clusters["dev"].Endpoints[0] {
			t.Errorf("%s: the nodes are %+v", path, n)
		}
	}
}
