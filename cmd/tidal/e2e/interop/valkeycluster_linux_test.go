package interop_test

// This file forms a Valkey Cluster of three shards, and asks its nodes about their state.

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	valkeyShardCount = 3
	valkeySlotCount  = 16384

	// valkeyNodeTimeout is the silence after which the peers declare a node failed. The default is 15 seconds.
	valkeyNodeTimeout = 3 * time.Second
)

func oldestValkey(t *testing.T) (program string) {
	t.Helper()
	return rig.Foreign(t, "valkey-server-8.0")
}

func newestValkey(t *testing.T) (program string) {
	t.Helper()
	return rig.Foreign(t, "valkey-server")
}

// valkeyPorts are the ports of one node: for clients, and for the other nodes.
type valkeyPorts struct {
	client, bus string
}

// valkeyShard has the nodes that hold the same keys. They never move to another shard, but their roles change.
type valkeyShard []*service

func (s valkeyShard) without(unwanted *service) []*service {
	return nodesWithout(s, unwanted)
}

func nodesWithout(nodes []*service, unwanted *service) []*service {
	return slices.DeleteFunc(slices.Clone(nodes), func(node *service) bool { return node == unwanted })
}

// valkeyCluster is a Valkey Cluster whose default user has the password valkeyPassword.
type valkeyCluster struct {
	*services

	ports  map[*service]valkeyPorts
	shards [valkeyShardCount]valkeyShard
}

// newValkeyCluster returns a cluster without nodes.
func newValkeyCluster(t *testing.T) *valkeyCluster {
	t.Helper()
	return &valkeyCluster{services: &services{dir: t.TempDir()}, ports: map[*service]valkeyPorts{}}
}

// launchNode starts a further node, which is in no shard yet. Its id is the next letter, beginning with a.
func (c *valkeyCluster) launchNode(t *testing.T, host string, ports valkeyPorts, command []string) *service {
	t.Helper()

	id := string(rune('a' + len(c.all)))
	node := &service{id: id, host: host, log: filepath.Join(c.dir, id+".log")}
	c.all = append(c.all, node)
	c.ports[node] = ports

	if err := os.Mkdir(c.dataDirOf(node), 0o700); err != nil {
		t.Fatal(err)
	}

	settings := []string{
		"--dir", c.dataDirOf(node),
		"--bind", host,
		"--bind-source-addr", host,
		"--port", ports.client,
		"--requirepass", valkeyPassword,
		"--primaryauth", valkeyPassword,
		"--repl-diskless-sync-delay", "0",
		"--cluster-enabled", "yes",
		"--cluster-port", ports.bus,
		"--cluster-node-timeout", strconv.FormatInt(valkeyNodeTimeout.Milliseconds(), 10),
		"--cluster-allow-replica-migration", "no",
	}
	c.launch(t, node, slices.Concat(command, settings)...)

	// A graceful stop would wait for replicas that are gone.
	t.Cleanup(func() { node.process().Kill() })

	return node
}

func (c *valkeyCluster) dataDirOf(node *service) string { return filepath.Join(c.dir, node.id) }

func (c *valkeyCluster) addressOf(node *service) string {
	return net.JoinHostPort(node.host, c.ports[node].client)
}

// form makes the first node of each shard the primary of a third of the slots, and waits until the cluster is healthy.
func (c *valkeyCluster) form(t *testing.T, shards [valkeyShardCount]valkeyShard) {
	t.Helper()
	c.shards = shards

	for index, shard := range shards {
		firstSlot := index * valkeySlotCount / valkeyShardCount
		lastSlot := (index+1)*valkeySlotCount/valkeyShardCount - 1

		c.tell(t, shard[0], "CLUSTER", "SET-CONFIG-EPOCH", index+1)
		c.tell(t, shard[0], "CLUSTER", "ADDSLOTSRANGE", firstSlot, lastSlot)
	}

	for index, node := range c.all {
		c.introduce(t, node, c.all[:index])
	}

	for _, shard := range shards {
		for _, replica := range shard[1:] {
			c.tell(t, replica, "CLUSTER", "REPLICATE", c.clusterIDOf(t, shard[0]))
		}
	}

	awaitServers(t, c.checkHealth)
}

// introduce lets a node meet each peer. One would be enough, but gossip takes longer.
func (c *valkeyCluster) introduce(t *testing.T, node *service, peers []*service) {
	t.Helper()

	for _, peer := range peers {
		c.tell(t, node, "CLUSTER", "MEET", peer.host, c.ports[peer].client, c.ports[peer].bus)
	}
}

func connectToValkey(address string, limit time.Duration) (redis.Conn, error) {
	return redis.Dial("tcp", address,
		redis.DialPassword(valkeyPassword),
		redis.DialConnectTimeout(limit),
		redis.DialReadTimeout(limit),
		redis.DialWriteTimeout(limit),
	)
}

// ask sends a command on a connection of its own. The answer must be text or a number.
func (c *valkeyCluster) ask(node *service, command string, args ...any) (string, error) {
	connection, err := connectToValkey(c.addressOf(node), damagedRequestLimit)
	if err != nil {
		return "", fmt.Errorf("node %s: %w", node.id, err)
	}
	defer connection.Close()

	answer, err := connection.Do(command, args...)
	if err != nil {
		return "", fmt.Errorf("node %s: %s %v: %w", node.id, command, args, err)
	}

	if number, isNumber := answer.(int64); isNumber {
		return strconv.FormatInt(number, 10), nil
	}

	return redis.String(answer, nil)
}

// tell is like ask, but repeats the command until it succeeds.
func (c *valkeyCluster) tell(t *testing.T, node *service, command string, args ...any) (answer string) {
	t.Helper()

	awaitServers(t, func() error {
		var err error
		answer, err = c.ask(node, command, args...)
		return err
	})

	return answer
}

// configure changes a setting of some nodes, until they restart.
func (c *valkeyCluster) configure(t *testing.T, nodes []*service, setting, value string) {
	t.Helper()

	for _, node := range nodes {
		c.tell(t, node, "CONFIG", "SET", setting, value)
	}
}

func (c *valkeyCluster) clusterIDOf(t *testing.T, node *service) string {
	t.Helper()
	return c.tell(t, node, "CLUSTER", "MYID")
}

// replicationOf returns the fields of a node's INFO replication.
func (c *valkeyCluster) replicationOf(node *service) (map[string]string, error) {
	text, err := c.ask(node, "INFO", "replication")

	fields := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
	}

	return fields, err
}

// checkReplicationField demands that a field of a node's INFO replication has a value.
func (c *valkeyCluster) checkReplicationField(node *service, name, wanted string) error {
	fields, err := c.replicationOf(node)
	if err != nil {
		return err
	}

	if fields[name] != wanted {
		return fmt.Errorf("the %s of node %s is %q, and not %q", name, node.id, fields[name], wanted)
	}

	return nil
}

// findPrimary returns the first of some nodes that says that it is a primary.
func (c *valkeyCluster) findPrimary(nodes []*service) (*service, error) {
	var problems []error
	for _, node := range nodes {
		err := c.checkReplicationField(node, "role", "master")
		if err == nil {
			return node, nil
		}

		problems = append(problems, err)
	}

	return nil, fmt.Errorf("no node is a primary: %w", errors.Join(problems...))
}

func (c *valkeyCluster) awaitPrimary(t *testing.T, nodes []*service) (primary *service) {
	t.Helper()

	awaitServers(t, func() error {
		var err error
		primary, err = c.findPrimary(nodes)
		return err
	})

	return primary
}

// checkHealth fails unless every node sees the whole cluster, and every replica follows its primary.
func (c *valkeyCluster) checkHealth() error {
	for _, node := range c.all {
		if err := c.checkSeesWholeCluster(node); err != nil {
			return err
		}
	}

	for _, shard := range c.shards {
		if err := c.checkReplicasHaveCaughtUp(shard); err != nil {
			return err
		}
	}

	return nil
}

func (c *valkeyCluster) checkStateIsOK(node *service) error {
	state, err := c.ask(node, "CLUSTER", "INFO")
	if err != nil {
		return err
	}

	if !strings.Contains(state, "cluster_state:ok") {
		return fmt.Errorf("the cluster_state of node %s is not ok", node.id)
	}

	return nil
}

func (c *valkeyCluster) checkSeesWholeCluster(node *service) error {
	if err := c.checkStateIsOK(node); err != nil {
		return err
	}

	view, err := c.ask(node, "CLUSTER", "NODES")
	if err != nil {
		return err
	}

	// A bracket marks a slot that is being migrated.
	showsTrouble := regexp.MustCompile(`fail|handshake|noaddr|disconnected|\[`).MatchString(view)
	hasAllRoles := strings.Count(view, "master") == valkeyShardCount && strings.Count(view, "slave") == len(c.all)-valkeyShardCount
	if showsTrouble || !hasAllRoles {
		return fmt.Errorf("node %s does not see a healthy cluster:\n%s", node.id, view)
	}

	return nil
}

// checkReplicasHaveCaughtUp demands that each replica has all that the primary had when the check began.
func (c *valkeyCluster) checkReplicasHaveCaughtUp(shard valkeyShard) error {
	primary, err := c.findPrimary(shard)
	if err != nil {
		return err
	}

	ofPrimary, err := c.replicationOf(primary)
	if err != nil {
		return err
	}

	for _, replica := range shard.without(primary) {
		ofReplica, replicaErr := c.replicationOf(replica)
		if replicaErr != nil {
			return replicaErr
		}

		follows := ofReplica["master_link_status"] == "up" && ofReplica["master_replid"] == ofPrimary["master_replid"]
		if !follows || replicationOffsetIn(ofReplica) < replicationOffsetIn(ofPrimary) {
			return fmt.Errorf("node %s has not caught up with node %s: %v", replica.id, primary.id, ofReplica)
		}
	}

	return nil
}

func replicationOffsetIn(fields map[string]string) int {
	offset, _ := strconv.Atoi(fields["master_repl_offset"]) // Every node reports this number.
	return offset
}

// checkFlag demands that each observer gives a node a flag of CLUSTER NODES, such as master or fail.
func (c *valkeyCluster) checkFlag(observers []*service, node *service, flag string) error {
	// A line begins with the id, the address and the flags.
	withFlag := regexp.MustCompile(" " + regexp.QuoteMeta(c.addressOf(node)) + `@\S+ (\S+,)?` + flag + "[, ]")

	for _, observer := range observers {
		view, err := c.ask(observer, "CLUSTER", "NODES")
		if err != nil {
			return err
		}

		if !withFlag.MatchString(view) {
			return fmt.Errorf("node %s does not give node %s the flag %s:\n%s", observer.id, node.id, flag, view)
		}
	}

	return nil
}
