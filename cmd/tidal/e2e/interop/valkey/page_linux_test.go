package valkey_test

// This test pastes the commands of the task page on Valkey, with real servers on hosts that it can reboot.

import (
	"os"
	"path/filepath"
	"testing"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/tier"
)

func TestPageOnValkeyCanBeFollowed(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	cluster, hosts := startValkeyHosts(t, newestValkey(t))
	first, second, third := hosts[0].nodes, hosts[1].nodes, hosts[2].nodes
	cluster.form(t, [valkeyShardCount]valkeyShard{{first[0], second[1]}, {second[0], third[1]}, {third[0], first[1]}})
	programs := filepath.Join(cluster.Dir, "bin")
	installStandInForSSH(t, programs, hosts)

	reader := foreign.PageReader{
		T:    t,
		Docs: "../../../../../docs",
		Environment: append(harness.Environment(),
			"TIDAL_CONFIG="+filepath.Join(cluster.Dir, "config.toml"), "PATH="+programs+":"+os.Getenv("PATH"), "REDISCLI_AUTH="+valkeyPassword),
		Changes: []string{
			"db1.example.com", hosts[0].address, "db2.example.com", hosts[1].address, "db3.example.com", hosts[2].address,
			"--cluster etcd", "--cluster cache",
		},
	}

	reader.FollowPage("systems/valkey.md", "Describe the cluster")
	reader.FollowPage("systems/start.md", "Restart the nodes")
	reader.FollowPage("systems/valkey.md", "Patch and reboot the machines")
}
