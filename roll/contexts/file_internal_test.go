package contexts

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
	"tidal/node/client"
)

func TestEditContextsKeepsTheRestOfTheFile(t *testing.T) {
	dev := ClusterContext{Endpoints: []string{"https://127.0.0.1:1", "https://127.0.0.1:2"}, CA: "/d/bundle.crt", Cert: "/d/tls.crt", Key: "/d/tls.key"}
	const devText = "[clusters.dev]\nendpoints = [\"https://127.0.0.1:1\", \"https://127.0.0.1:2\"]\n" +
		"ca = \"/d/bundle.crt\"\ncert = \"/d/tls.crt\"\nkey = \"/d/tls.key\"\n"
	const prod = "# mine\nversion = 1\ncurrent = \"prod\" # always\n\n[clusters.prod]\nendpoints = [\"https://p:8433\"]\n"
	tests := []struct{ name, old, want string }{
		{"none", "", "current = \"dev\"\nversion = 1\n\n" + devText},
		{"another", prod, prod + "\n" + devText},
		{"no newline at the end", strings.TrimSuffix(prod, "\n"), prod + "\n" + devText},
		{"no current", "version = 1\n", "current = \"dev\"\nversion = 1\n\n" + devText},
		{
			"old one last, its heading kept", prod + "\n" + "[ clusters . \"dev\" ] # old\nendpoints = []\n",
			prod + "\n" + strings.Replace(devText, "[clusters.dev]", "[ clusters . \"dev\" ] # old", 1),
		},
		{
			"comments among the keys, many lines, what stays the same",
			"version = 1\ncurrent = 'prod'\n[clusters.dev]\n# where\nendpoints = [ # all\n  'x',\n] # three\nca = '/d/bundle.crt' # mine\n\n# me\ncert=\"old\" # soon\n\n[clusters.prod]\nkey = 'k'\n",
			"version = 1\ncurrent = 'prod'\n[clusters.dev]\n# where\nendpoints = [\"https://127.0.0.1:1\", \"https://127.0.0.1:2\"] # three\nca = '/d/bundle.crt' # mine\n\n# me\ncert=\"/d/tls.crt\" # soon\nkey = \"/d/tls.key\"\n\n[clusters.prod]\nkey = 'k'\n",
		},
		{
			"no newline at the end, and CRLF", "version = 1\r\ncurrent = 'dev'\r\n[clusters.dev]\r\nca = '/d/bundle.crt'",
			"version = 1\r\ncurrent = 'dev'\r\n[clusters.dev]\r\nca = '/d/bundle.crt'\nendpoints = [\"https://127.0.0.1:1\", \"https://127.0.0.1:2\"]\ncert = \"/d/tls.crt\"\nkey = \"/d/tls.key\"\n",
		},
		{
			"old one first, comment kept",
			"version = 1\ncurrent = 'prod'\n[clusters.dev]\nendpoints = ['x']\n\n# about prod\n[clusters.prod]\nkey = 'k'\n",
			"version = 1\ncurrent = 'prod'\n" + devText + "\n# about prod\n[clusters.prod]\nkey = 'k'\n",
		},
		{
			"not what looks like it in a string", "version = 1\ncurrent = '''\n[clusters.dev]\n'''\n",
			"version = 1\ncurrent = '''\n[clusters.dev]\n'''\n\n" + devText,
		},
		{"the same again", prod + "\n" + devText, prod + "\n" + devText},
		{
			"with defaults of its rolls", prod + "[clusters.dev]\nendpoints = []\n\n[clusters.dev.roll]\nsettle = '30s'\n",
			prod + devText + "\n[clusters.dev.roll]\nsettle = '30s'\n",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := editContexts([]byte(tt.old), "dev", dev)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, string(got)); diff != "" {
				t.Error(diff)
			}
		})
	}
	for name, old := range map[string]string{
		"inline":       "version = 1\nclusters = {dev = {ca = 'x'}}\n",
		"dotted":       "version = 1\nclusters.dev.ca = 'x'\n",
		"dotted in it": "version = 1\n[clusters]\ndev.ca = 'x'\n",
		"unknown key":  "version = 1\ncolour = 1\n",
		"future":       "version = 2\n",
		"not toml":     "version = \n",
		"unknown more": "version = 1\n[clusters.dev]\nfrobs = 2\n",
	} {
		if got, err := editContexts([]byte(old), "dev", dev); err == nil {
			t.Errorf("%s: became %s", name, got)
		}
	}
}

func TestEditContextsRemovesUnsetKey(t *testing.T) {
	old := "version = 1\ncurrent = 'dev'\n[clusters.dev]\n  ca = 'x' # gone\n# stays\nendpoints = ['https://127.0.0.1:1']\nkey = 'k'"
	got, err := editContexts([]byte(old), "dev", ClusterContext{Endpoints: []string{"https://127.0.0.1:1"}})
	want := "version = 1\ncurrent = 'dev'\n[clusters.dev]\n# stays\nendpoints = ['https://127.0.0.1:1']\n"
	if err != nil || string(got) != want {
		t.Errorf("%v, %s", err, cmp.Diff(want, string(got)))
	}
}

func TestWriteContextKeepsLinkAndMode(t *testing.T) {
	dir := t.TempDir()
	file, link := filepath.Join(dir, "dotfiles.toml"), filepath.Join(dir, "config.toml")
	if err := os.WriteFile(file, []byte("version = 1\n"), 0o640); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(file, link); err != nil {
		t.Fatal(err)
	}
	current, err := WriteContext(link, "dev", ClusterContext{Endpoints: []string{"http://127.0.0.1:1"}})
	if err != nil || !current {
		t.Fatalf("current %v: %v", current, err)
	}
	info, err := os.Lstat(link)
	if err != nil || info.Mode()&os.ModeSymlink == 0 {
		t.Errorf("the link became %v: %v", info.Mode(), err)
	}
	info, err = os.Stat(file)
	if err != nil || info.Mode().Perm() != 0o640 {
		t.Errorf("the file has mode %v: %v", info.Mode(), err)
	}
	left, err := filepath.Glob(filepath.Join(dir, ".tidal-*"))
	if err != nil || len(left) > 0 {
		t.Errorf("left behind: %v %v", left, err)
	}
	got, err := ReadContexts(link)
	if err != nil || !slices.Equal(got.Clusters["dev"].Endpoints, []string{"http://127.0.0.1:1"}) {
		t.Errorf("read back %+v: %v", got, err)
	}
}

// A damaged cache is replaced, and hints are void for other endpoints.
func TestContextHintsSurviveDamageAndIgnoreOtherEndpoints(t *testing.T) {
	s := contextHints{path: filepath.Join(t.TempDir(), "cache"), name: "prod", endpoints: []string{"https://a"}}
	if err := os.WriteFile(s.path, []byte(`{"version":1,"conte`), 0o600); err != nil {
		t.Fatal(err)
	}
	s.Save(client.Hints{Cluster: api.ClusterID{1}, Members: []string{"https://b"}})
	if h := s.Load(); len(h.Members) != 1 || h.Cluster.IsZero() {
		t.Errorf("saved and loaded: %+v", h)
	}
	s.endpoints = []string{"https://x"}
	if len(s.Load().Members) > 0 {
		t.Error("a context that was edited keeps the members of its former cluster")
	}
}
