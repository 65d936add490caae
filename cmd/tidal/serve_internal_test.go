package main

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/node/kit/fault"
)

// This test changes the file while serve reads it. The final content counts.
func TestServeReadsFinalContentOfChangingConfiguration(t *testing.T) {
	path := filepath.Join(t.TempDir(), "tidal.toml")
	write := func(text string) {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Error(err)
		}
	}
	write("[node]\n")
	goesOn := sync.OnceFunc(func() { write("[node]\nid = \"a\"\nzone = \"z/1\"\n") })
	env := func(string) (string, bool) { // asked when the file has been read
		goesOn()
		return "", false
	}
	var said bytes.Buffer
	begun := time.Now()
	code := run(t.Context(), []string{"tidal", "serve", "--config", path}, nil, t.Output(), &said, env)
	if code != int(fault.Config) || strings.Contains(said.String(), "node.id") || !strings.Contains(said.String(), "node.zone") {
		t.Errorf("exit code %d after %v:\n%s", code, time.Since(begun), said.String())
	}
}
