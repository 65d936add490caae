package system_test

import (
	"fmt"
	"strings"
	"testing"

	"tidal/roll/internal/system"
)

func TestNoValueOfAFlagBecomesAName(t *testing.T) {
	var described []string
	for _, flag := range system.FlagsOf(strings.Fields("/bin/server main.yml -c a.conf --pass -hunter2 --pass=x -data-dir d --on")) {
		described = append(described, flag.Name)
	}

	if got, want := strings.Join(described, ", "), "ExecStart, c, data-dir, on, pass"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func FuzzFlags(f *testing.F) {
	f.Add("etcd --name=a -c x y")
	f.Fuzz(func(t *testing.T, line string) {
		for _, flag := range system.FlagsOf(strings.Split(line, " ")) {
			if flag.Name == "" || strings.ContainsAny(flag.Name, "= \x1b") {
				t.Errorf("%q has the flag %q", line, flag.Name)
			}
		}
	})
}

func TestEntriesInTheSamePlaceFormOneLogin(t *testing.T) {
	variables := map[string]string{"TIDAL_CLIENT_PASSWORD": "shared", "TIDAL_CLIENT_PASSWORD_SHOP_EU": "own"}
	recipe := system.Recipe{
		Nodes:  []system.Node{{Values: map[string]string{"client_user": "shop-eu, bills", "client_cert": ",b.crt,c.pem", "client_key": ",b.key"}}},
		Getenv: func(name string) string { return variables[name] },
	}

	if got, want := fmt.Sprint(recipe.Logins()), "[{shop-eu own   } {bills shared b.crt b.key } {  c.pem c.pem }]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
