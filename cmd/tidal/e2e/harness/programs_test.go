package harness_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/files"
)

// This test runs the go command in a small checkout, whose only test builds the product with this package.
func TestChangedProductFailsATestThatGoHasCached(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	root := t.TempDir()
	for from, to := range map[string]string{".": "harness", "../../../../node/kit/sleep": "node/kit/sleep"} {
		if err := os.CopyFS(filepath.Join(root, to), os.DirFS(from)); err != nil {
			t.Fatal(err)
		}
	}
	write := func(name, text string) {
		if err := files.Replace(filepath.Join(root, name), []byte(text), files.Private); err != nil {
			t.Fatal(err)
		}
	}
	write("go.mod", "module tidal\ngo 1.26\n")
	write("cmd/tidal/main.go", "package main\nimport \"tidal/node/deep/node\"\nfunc main() { node.Run() }\n")
	write("node/deep/node/node.go", "package node\nfunc Run() {}\n")
	write("e2e/e2e_test.go", `package e2e
		import ("os"; "os/exec"; "testing"; "time"; "tidal/harness")
		func TestProduct(t *testing.T) {
			binary, err := harness.Build("plain")
			if err != nil || exec.Command(binary).Run() != nil { t.Fatal("the product is broken", err) }
			os.Chtimes(binary, time.Time{}, time.Unix(1, 0)) // Go caches no test that has used a new file
		}`)
	test := func() (string, error) {
		return harness.Output(t.Context(), "go", "-C", root, "test", "-vet=off", "./e2e")
	}
	if out, err := test(); err != nil {
		t.Fatal(out, err)
	}
	if out, err := test(); !strings.Contains(out, "(cached)") {
		t.Fatal("Go has not cached the test:", out, err)
	}
	write("node/deep/node/node.go", "package node\nfunc Run() { panic(1) }\n")
	if out, _ := test(); !strings.Contains(out, "the product is broken") {
		t.Errorf("after a change to the product: %s", out)
	}
}
