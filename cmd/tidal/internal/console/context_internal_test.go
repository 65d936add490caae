package console

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"
)

func TestTargetCombinesFlagsEnvironmentAndContext(t *testing.T) {
	path := filepath.Join(t.TempDir(), "config.toml")
	text := "version = 1\ncurrent = 'prod'\n[clusters.prod]\nendpoints = ['https://p:1']\nca = 'ca.crt'\n[clusters.dev]\nendpoints = ['http://127.0.0.1:1']\n"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	tests := []struct{ name, line, cluster, want string }{
		{"direct, as in the context", "--endpoint https://x:1", "", "(https://x:1) ca " + filepath.Join(filepath.Dir(path), "ca.crt")},
		{"direct, in plaintext", "--endpoint http://127.0.0.1:1", "", "(http://127.0.0.1:1) ca "},
		{"current", "", "", "prod (https://p:1) ca " + filepath.Join(filepath.Dir(path), "ca.crt")},
		{"environment", "", "dev", "dev (http://127.0.0.1:1) ca "},
		{"flag", "--cluster prod", "dev", "prod (https://p:1) ca " + filepath.Join(filepath.Dir(path), "ca.crt")},
		{"direct", "--endpoint https://x:1 --endpoint https://y:1 --ca c", "", "(https://x:1, https://y:1) ca c"},
		{"both", "--endpoint https://x:1 --cluster prod", "", "exclude each other"},
		{"half", "--ca c", "", "go with --endpoint"},
		{"unknown", "--cluster prd", "", `has no cluster "prd"`},
		{"without a file", "", "", "(http://127.0.0.1:8433) ca "},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a := &App{Env: func(name string) (string, bool) {
				v := map[string]string{"TIDAL_CONFIG": path, "TIDAL_CLUSTER": tt.cluster}[name]
				return v, v != ""
			}}
			if tt.name == "without a file" {
				home := map[string]string{"HOME": filepath.Dir(path)}
				a.Env = func(name string) (string, bool) { return home[name], name == "HOME" }
			}
			var got string
			root := &cli.App{Flags: ConnectFlags(), Action: func(c *cli.Context) error {
				to, err := a.Target(c)
				got = fmt.Sprintf("%s (%s) ca %s", to.Name, strings.Join(to.Endpoints, ", "), to.CA)
				return err
			}}
			if err := root.Run(append([]string{"tidal"}, strings.Fields(tt.line)...)); err != nil {
				got = err.Error()
			}
			if !strings.Contains(got, tt.want) {
				t.Errorf("got  %s\nwant %s", got, tt.want)
			}
		})
	}
}
