package patroni_test

import (
	"fmt"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/healthy"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// patroniConfig has the node's id, host and folder, the ports of the API and of PostgreSQL, etcd's address, and the
// folder of PostgreSQL's programs.
const patroniConfig = `scope: prod
name: %[1]s
etcd3: {host: "%[6]s"}
restapi: {listen: "%[2]s:%[4]s", connect_address: "%[2]s:%[4]s"}
bootstrap: {dcs: {loop_wait: 2}, initdb: [no-sync]}
postgresql:
  listen: %[2]s:%[5]s
  connect_address: %[2]s:%[5]s
  data_dir: %[3]s/data
  bin_dir: %[7]s
  pgpass: %[3]s/pgpass
  basebackup: {checkpoint: fast}
  pg_hba: [host all all 127.0.0.0/8 trust, host replication all 127.0.0.0/8 trust]
  authentication: {superuser: {username: postgres}, replication: {username: postgres}}
  parameters: {unix_socket_directories: "", fsync: "off"}
`

func TestHealthyPatroniIsRolled(t *testing.T) {
	rig.Need(t, "patroni")
	postgresFolders, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // The pattern is valid.
	if len(postgresFolders) == 0 {
		t.Skip("needs PostgreSQL, which is not installed")
	}

	etcd := rig.Foreign(t, "etcd")
	addresses := rig.FreePorts(t, 2)
	store := harness.EtcdMember{Name: "a", Data: t.TempDir(), ClientURL: "http://" + addresses[0], PeerURL: "http://" + addresses[1]}
	rig.LaunchForeign(t, etcd, store.Args()...)

	c := foreign.NewServices(t, 2)
	ports := foreign.ReservePorts(t, 2)
	for _, s := range c.All {
		home := foreign.PatroniHome(t, c, s)
		file := filepath.Join(home, "patroni.yml")
		config := fmt.Sprintf(patroniConfig, s.ID, s.Host, home, ports[0], ports[1], addresses[0], postgresFolders[0])
		foreign.WriteFile(t, file, config, 0o644)
		c.Launch(t, s, foreign.Tool(t, "env"), "HOME="+home, foreign.Tool(t, "patroni"), file)
	}

	healthy.CheckRoll(t, c, "--profile=patroni", "--set=port="+ports[0], "--set=pg_port="+ports[1])
}
