package valkey_test

// These tests reboot three hosts, each of which runs two nodes of a real Valkey Cluster without persistence.

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

// patientRequestLimit outlasts the 10 seconds for which a failover can hold a write.
const patientRequestLimit = 15 * time.Second

func TestValkeyHostsAreRebootedOnceAndFailNoRequest(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	cases := []struct {
		name         string
		program      func(t *testing.T) string
		preset       string
		wantedEvents []string
	}{
		{"reboot-oldest", oldestValkey, "reboot-ssh", []string{hostWasRebooted}},
		{"reboot-newest", newestValkey, "reboot-ssh", []string{hostWasRebooted}},
		{"patch-newest", newestValkey, "patch-ssh", []string{hostWasPatched, hostWasRebooted}},
	}

	for _, current := range cases {
		t.Run(current.name, func(t *testing.T) {
			t.Parallel()

			cluster, hosts := startValkeyHosts(t, current.program(t))
			first, second, third := hosts[0].nodes, hosts[1].nodes, hosts[2].nodes
			cluster.form(t, [valkeyShardCount]valkeyShard{{first[0], second[1]}, {second[0], third[1]}, {third[0], first[1]}})
			operator := newOperatorOfValkeyHosts(t, cluster, hosts)

			store := &watchedLedgerStore{LedgerStore: valkeyLedgerStore{client: newValkeyClient(t, cluster, patientRequestLimit), name: "ledger"}}
			ledger := &damaged.Ledger{Store: store}
			if err := ledger.Write(); err != nil {
				t.Fatalf("the set-up has failed: %v", err)
			}

			stopWriting := ledger.WriteInBackground(t.Context())
			defer stopWriting()

			if result := rollValkeyHosts(t, operator, current.preset); result.ExitCode != foreign.ExitOfDoneRoll {
				t.Fatalf("the roll exits with %d", result.ExitCode)
			}

			for _, host := range hosts {
				if events := host.events(); !slices.Equal(events, current.wantedEvents) {
					t.Errorf("host %s has had %q, and not %q", host.address, events, current.wantedEvents)
				}

				demandOnePrimary(t, host)
			}

			if err := ledger.CheckWritableAndComplete(); err != nil {
				t.Error(err)
			}

			if err := store.failures(); err != nil {
				t.Errorf("writes have failed:\n%v", err)
			}
		})
	}
}

func TestValkeyHostWithAWholeShardIsNotRebooted(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()

	// The shard is on the last host, so that a refusal that comes only at its turn is too late.
	cluster, hosts := startValkeyHosts(t, newestValkey(t))
	first, second, third := hosts[0].nodes, hosts[1].nodes, hosts[2].nodes
	cluster.form(t, [valkeyShardCount]valkeyShard{{first[0], second[1]}, {second[0], first[1]}, {third[0], third[1]}})
	operator := newOperatorOfValkeyHosts(t, cluster, hosts)

	for _, preset := range []string{"reboot-ssh", "patch-ssh"} {
		result := rollValkeyHosts(t, operator, preset)
		if result.ExitCode != foreign.ExitOfRefusedRoll {
			t.Errorf("%s exits with %d, and not with %d", preset, result.ExitCode, foreign.ExitOfRefusedRoll)
		}

		if !strings.Contains(result.Stderr, "shard") {
			t.Errorf("%s does not give the shard as its reason", preset)
		}

		for _, host := range hosts {
			if events := host.events(); len(events) > 0 {
				t.Fatalf("after %s, host %s has had %q", preset, host.address, events)
			}
		}
	}
}

// newOperatorOfValkeyHosts writes the recipe, and returns an operator whose ssh is the stand-in.
func newOperatorOfValkeyHosts(t *testing.T, cluster *valkeyCluster, hosts []*valkeyHost) *damaged.Operator {
	t.Helper()

	// An operator's PATH begins with the folder of its recipeBinary.
	programs := filepath.Join(cluster.Dir, "bin")
	installStandInForSSH(t, programs, hosts)

	operator := &damaged.Operator{
		Setup:        &damaged.OperatorSetup{Dir: cluster.Dir, Passwords: []string{"REDISCLI_AUTH=" + valkeyPassword}},
		RecipeBinary: filepath.Join(programs, "tidal"),
	}
	if err := os.Symlink(rig.Binary(t), operator.RecipeBinary); err != nil {
		t.Fatal(err)
	}

	args := []string{"--unit", "valkey-server@{node}", "--secret", "REDISCLI_AUTH"}
	for _, node := range cluster.All {
		args = append(args, "--node", node.ID+"="+cluster.addressOf(node))
	}

	foreign.WriteFile(t, operator.RecipePath(), rig.Recipe(t, rig.Binary(t), "valkey", args...), 0o600)

	return operator
}

func rollValkeyHosts(t *testing.T, operator *damaged.Operator, preset string) damaged.OperatorResult {
	t.Helper()

	args := []string{"roll", "--command", preset, "--yes", "--settle", "1s", "--stall", damaged.LongStall.String()}
	result := operator.Run(t, rig.Binary(t), args...)
	t.Logf("tidal %s: %s", strings.Join(args, " "), result)

	return result
}

func demandOnePrimary(t *testing.T, host *valkeyHost) {
	t.Helper()

	var roles []string
	for _, node := range host.nodes {
		replication, err := host.cluster.replicationOf(node)
		if err != nil {
			t.Fatal(err)
		}

		roles = append(roles, replication["role"])
	}

	slices.Sort(roles)
	if !slices.Equal(roles, []string{"master", "slave"}) {
		t.Errorf("the nodes of host %s have the roles %q, but it had one primary before the roll", host.address, roles)
	}
}

// watchedLedgerStore remembers each write that has failed. It is safe for concurrent use.
type watchedLedgerStore struct {
	damaged.LedgerStore

	mu     sync.Mutex
	failed []error
}

func (s *watchedLedgerStore) StoreNumber(number int) error {
	err := s.LedgerStore.StoreNumber(number)
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.failed = append(s.failed, err)
	}

	return err
}

func (s *watchedLedgerStore) failures() error {
	s.mu.Lock()
	defer s.mu.Unlock()

	return errors.Join(s.failed...)
}
