package patroni

import (
	"slices"
	"strings"
	"testing"

	"tidal/roll/internal/inputs"
)

func TestConsoleOfPgBouncerTellsWhichEditsAreInEffect(t *testing.T) {
	running := runningPooler{
		settings:  map[string]string{"max_client_conn": "100", "default_pool_size": "20", "unix_socket_mode": "511"},
		databases: map[string]map[string]string{"databases.shop": {"name": "shop", "host": "db", "port": "5432", "database": "shop"}},
	}
	file := inputs.Input{Settings: map[string]string{
		"max_client_conn": "100", "default_pool_size": "5", "unix_socket_mode": "0777", "databases.shop": "host=db", "databases.new": "host=db",
	}}

	running.compare(&file, file.Settings)
	slices.Sort(file.InEffect)
	slices.Sort(file.Differing)
	if !slices.Equal(file.InEffect, []string{"databases.shop", "max_client_conn"}) || !slices.Equal(file.Differing, []string{"databases.new", "default_pool_size"}) {
		t.Errorf("in effect: %q; differing: %q", file.InEffect, file.Differing)
	}
}

func TestOnlySettingsOutsideOfPatronisOwnFileNeedAName(t *testing.T) {
	const own, auto = "/data/postgresql.conf", "/data/postgresql.auto.conf"
	fromFile := func(file, value string) runningSetting {
		return runningSetting{Value: value, Type: "integer", Unit: "s", Maximum: "1e9", Source: "configuration file", File: file}
	}

	var server serverInputs
	server.places.Value.ConfigFile = own
	server.running.Value.ByName = map[string]runningSetting{
		"same": fromFile(auto, "900"), "edited": fromFile(own, "1"), "reset": fromFile(auto, "2"), "removed": fromFile(auto, "1"), "of_patroni": fromFile(own, "1"),
	}
	server.lines.Value = []fileSetting{
		{Name: "edited", Value: "1", File: own},
		{Name: "reset", Value: "1", File: own},
		{Name: "of_patroni", Value: "2", File: own},
		{Name: "same", Value: "15min", File: auto},
		{Name: "edited", Value: "2", File: auto},
	}

	const want = "of_patroni, by Patroni; edited, removed, reset in " + auto
	var subjects []string
	for _, change := range server.compareSettings(roleless, nil).Changes {
		subjects = append(subjects, change.Subject())
	}
	if got := strings.Join(subjects, "; "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
