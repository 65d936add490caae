package patroni_test

import (
	"net"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func TestHealthyPatroniIsRolled(t *testing.T) {
	rig.Need(t, "patroni")
	postgresFolders, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // The pattern is valid.
	if len(postgresFolders) == 0 {
		t.Skip("needs PostgreSQL, which is not installed")
	}

	store := foreign.StartPatroniStore(t)
	c := foreign.NewServices(t, 2)
	ports := foreign.ReservePorts(t, 2)
	for _, s := range c.All {
		c.LaunchPatroni(t, s, foreign.Tool(t, "patroni"), serverconfig.Patroni{
			Scope:           "prod",
			Name:            s.ID,
			Home:            foreign.PatroniHome(t, c, s),
			Programs:        postgresFolders[0],
			Store:           serverconfig.Section{"host": store},
			APIAddress:      net.JoinHostPort(s.Host, ports[0]),
			PostgresAddress: net.JoinHostPort(s.Host, ports[1]),
			HostRules:       []string{"host all all 127.0.0.0/8 trust", "host replication all 127.0.0.0/8 trust"},
			Superuser:       serverconfig.Section{"username": "postgres"},
			Replicator:      serverconfig.Section{"username": "postgres"},
			Shared:          serverconfig.Section{"loop_wait": 2},
			InPostgres:      serverconfig.Section{"basebackup": serverconfig.Section{"checkpoint": "fast"}},
			InParameters:    serverconfig.Section{"fsync": "off"},
		})
	}

	healthy.CheckRoll(t, c, "--profile=patroni", "--set=port="+ports[0], "--set=pg_port="+ports[1])
}
