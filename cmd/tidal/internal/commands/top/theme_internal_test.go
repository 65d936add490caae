package top

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"tidal/cmd/tidal/internal/console"
	"tidal/roll/contexts"
)

func appWithFile(path string, stderr *strings.Builder) *app {
	env := func(name string) (string, bool) { return path, name == "TIDAL_CONFIG" }
	return &app{console.App{Env: env, Stderr: stderr}}
}

func TestThemeIsRememberedWithoutAChangeOfTheOperatorsFile(t *testing.T) {
	const before = "version = 1\ntheme = 'dark'\n\n# mine\n[clusters.prod]\nendpoints = ['http://127.0.0.1:1']\n"
	path := filepath.Join(t.TempDir(), "config.toml")
	if err := os.WriteFile(path, []byte(before), 0o600); err != nil {
		t.Fatal(err)
	}
	var notes strings.Builder
	a := appWithFile(path, &notes)

	for _, run := range []struct{ given, want string }{
		{"", "dark"}, {"light", "light"}, {"", "light"}, {"mono", "mono"}, {"", "mono"}, {"auto", "auto"}, {"", "auto"},
	} {
		if got := a.chooseTheme(run.given); got != run.want {
			t.Errorf("--theme %q gives %q, want %q: %s", run.given, got, run.want, &notes)
		}

		if after, err := os.ReadFile(path); string(after) != before {
			t.Errorf("the file became %q: %v", after, err)
		}
	}
}

func TestThemeCreatesNoOperatorsFileAndAnUnknownOneIsAWarning(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.toml")
	var notes strings.Builder
	a := appWithFile(path, &notes)

	if got := a.chooseTheme("light"); got != "light" || contexts.IsContexts(path) {
		t.Errorf("the theme is %q, or the file was created", got)
	}

	if err := os.WriteFile(filepath.Join(filepath.Dir(path), themeFileName), []byte("Pink\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if got := a.chooseTheme(""); got != "" || !strings.Contains(notes.String(), `no theme "pink"`) {
		t.Errorf("the theme is %q: %s", got, &notes)
	}
}
