package main

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"tidal/node/config"
	"tidal/roll/contexts"
)

// The printed file names every key, and can be used as it is and with its
// comments taken away.
func TestConfigExampleNamesEveryKeyAndLoads(t *testing.T) {
	printed := func(line ...string) string {
		var out, talk bytes.Buffer
		if code := run(t.Context(), append([]string{"tidal", "config", "example"}, line...), strings.NewReader(""), &out, &talk, os.LookupEnv); code != 0 {
			t.Fatalf("exit code %d: %s", code, talk.String())
		}
		return out.String()
	}
	text := printed()
	whole := regexp.MustCompile(`(?m)^# ([a-z_]+ += |\[)`).ReplaceAllString(text, "$1")
	for _, text := range []string{text, whole} {
		path := filepath.Join(t.TempDir(), "tidal.toml")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		e, err := config.Load(config.Sources{File: path})
		if err != nil {
			t.Fatal(err)
		}
		for _, k := range config.Keys() {
			if text == whole && e.Origin[k.Name] != "file "+path {
				t.Errorf("%s is not in the example", k.Name)
			}
		}
		if text != whole {
			if err = e.Config.Validate(); err != nil {
				t.Error(err)
			}
		}
	}
	path := filepath.Join(t.TempDir(), "config.toml")
	if err := os.WriteFile(path, []byte(printed("--operator")), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := contexts.ReadContexts(path); err != nil {
		t.Error(err)
	}
}
