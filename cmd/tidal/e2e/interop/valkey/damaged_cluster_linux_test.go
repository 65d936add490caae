package valkey_test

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

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

// valkeyPassword has characters that a shell would interpret.
const valkeyPassword = `pass$word'of;valkey`

// The ledgers are written and read as this user, as an application would.
const (
	valkeyApplicationUser     = "shop"
	valkeyApplicationPassword = "password-of-the-shop"
	valkeyApplicationRules    = "on >" + valkeyApplicationPassword + " ~* +@all -@admin"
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
type valkeyShard []*foreign.Service

func (s valkeyShard) without(unwanted *foreign.Service) []*foreign.Service {
	return nodesWithout(s, unwanted)
}

func nodesWithout(nodes []*foreign.Service, unwanted *foreign.Service) []*foreign.Service {
	return slices.DeleteFunc(slices.Clone(nodes), func(node *foreign.Service) bool { return node == unwanted })
}

// valkeyCluster is a Valkey Cluster whose default user has the password valkeyPassword.
type valkeyCluster struct {
	*foreign.Services

	ports  map[*foreign.Service]valkeyPorts
	shards [valkeyShardCount]valkeyShard

	// certificates is nil unless the nodes use TLS.
	certificates *foreign.Services
}

// newValkeyCluster returns a cluster without nodes.
func newValkeyCluster(t *testing.T) *valkeyCluster {
	t.Helper()
	return &valkeyCluster{Services: &foreign.Services{Dir: t.TempDir()}, ports: map[*foreign.Service]valkeyPorts{}}
}

// launchNode starts a further node, which is in no shard yet. Its id is the next letter, beginning with a.
func (c *valkeyCluster) launchNode(t *testing.T, host string, ports valkeyPorts, command []string) *foreign.Service {
	t.Helper()

	id := string(rune('a' + len(c.All)))
	node := &foreign.Service{ID: id, Host: host, Log: filepath.Join(c.Dir, id+".log")}
	c.All = append(c.All, node)
	c.ports[node] = ports

	if err := os.Mkdir(c.dataDirOf(node), 0o700); err != nil {
		t.Fatal(err)
	}

	settings := serverconfig.Valkey{Host: host, Port: ports.client, BusPort: ports.bus, Password: valkeyPassword}
	if c.certificates != nil {
		settings.TLS = c.certificates.TLSFiles(node)
	}

	further := []string{
		"--dir", c.dataDirOf(node),
		"--cluster-node-timeout", strconv.FormatInt(valkeyNodeTimeout.Milliseconds(), 10),
		"--cluster-allow-replica-migration", "no",
		"--user", valkeyApplicationUser,
	}
	c.Launch(t, node, slices.Concat(command, settings.Args(), further, strings.Fields(valkeyApplicationRules))...)

	// A graceful stop would wait for replicas that are gone.
	t.Cleanup(func() { node.Process().Kill() })

	return node
}

func (c *valkeyCluster) dataDirOf(node *foreign.Service) string { return filepath.Join(c.Dir, node.ID) }

func (c *valkeyCluster) addressOf(node *foreign.Service) string {
	return net.JoinHostPort(node.Host, c.ports[node].client)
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

	for index, node := range c.All {
		c.introduce(t, node, c.All[:index])
	}

	for _, shard := range shards {
		for _, replica := range shard[1:] {
			c.tell(t, replica, "CLUSTER", "REPLICATE", c.clusterIDOf(t, shard[0]))
		}
	}

	damaged.AwaitServers(t, c.CheckHealth)
}

// introduce lets a node meet each peer. One would be enough, but gossip takes longer.
func (c *valkeyCluster) introduce(t *testing.T, node *foreign.Service, peers []*foreign.Service) {
	t.Helper()

	for _, peer := range peers {
		c.tell(t, node, "CLUSTER", "MEET", peer.Host, c.ports[peer].client, c.ports[peer].bus)
	}
}

func (c *valkeyCluster) connectAsApplication(address string, limit time.Duration) (redis.Conn, error) {
	return c.connect(address, limit, redis.DialUsername(valkeyApplicationUser), redis.DialPassword(valkeyApplicationPassword))
}

func (c *valkeyCluster) connect(address string, limit time.Duration, options ...redis.DialOption) (redis.Conn, error) {
	options = append(options, redis.DialConnectTimeout(limit), redis.DialReadTimeout(limit), redis.DialWriteTimeout(limit))
	if c.certificates != nil {
		options = append(options, redis.DialUseTLS(true), redis.DialTLSConfig(c.certificates.TLS), redis.DialTLSHandshakeTimeout(limit))
	}

	return redis.Dial("tcp", address, options...)
}

// ask sends a command on a connection of its own. The answer must be text or a number.
func (c *valkeyCluster) ask(node *foreign.Service, command string, args ...any) (string, error) {
	connection, err := c.connect(c.addressOf(node), damaged.RequestLimit, redis.DialPassword(valkeyPassword))
	if err != nil {
		return "", fmt.Errorf("node %s: %w", node.ID, err)
	}
	defer connection.Close()

	answer, err := connection.Do(command, args...)
	if err != nil {
		return "", fmt.Errorf("node %s: %s %v: %w", node.ID, command, args, err)
	}

	if number, isNumber := answer.(int64); isNumber {
		return strconv.FormatInt(number, 10), nil
	}

	return redis.String(answer, nil)
}

// tell is like ask, but repeats the command until it succeeds.
func (c *valkeyCluster) tell(t *testing.T, node *foreign.Service, command string, args ...any) (answer string) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		var err error
		answer, err = c.ask(node, command, args...)
		return err
	})

	return answer
}

// configure changes a setting of some nodes, until they restart.
func (c *valkeyCluster) configure(t *testing.T, nodes []*foreign.Service, setting, value string) {
	t.Helper()

	for _, node := range nodes {
		c.tell(t, node, "CONFIG", "SET", setting, value)
	}
}

func (c *valkeyCluster) clusterIDOf(t *testing.T, node *foreign.Service) string {
	t.Helper()
	return c.tell(t, node, "CLUSTER", "MYID")
}

// replicationOf returns the fields of a node's INFO replication.
func (c *valkeyCluster) replicationOf(node *foreign.Service) (map[string]string, error) {
	text, err := c.ask(node, "INFO", "replication")

	fields := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), ":")
		fields[name] = value
	}

	return fields, err
}

// checkReplicationField demands that a field of a node's INFO replication has a value.
func (c *valkeyCluster) checkReplicationField(node *foreign.Service, name, wanted string) error {
	fields, err := c.replicationOf(node)
	if err != nil {
		return err
	}

	if fields[name] != wanted {
		return fmt.Errorf("the %s of node %s is %q, and not %q", name, node.ID, fields[name], wanted)
	}

	return nil
}

// findPrimary returns the first of some nodes that says that it is a primary.
func (c *valkeyCluster) findPrimary(nodes []*foreign.Service) (*foreign.Service, error) {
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

func (c *valkeyCluster) awaitPrimary(t *testing.T, nodes []*foreign.Service) (primary *foreign.Service) {
	t.Helper()

	damaged.AwaitServers(t, func() error {
		var err error
		primary, err = c.findPrimary(nodes)
		return err
	})

	return primary
}

// CheckHealth fails unless every node sees the whole cluster, and every replica follows its primary.
func (c *valkeyCluster) CheckHealth() error {
	for _, node := range c.All {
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

func (c *valkeyCluster) checkStateIsOK(node *foreign.Service) error {
	state, err := c.ask(node, "CLUSTER", "INFO")
	if err != nil {
		return err
	}

	if !strings.Contains(state, "cluster_state:ok") {
		return fmt.Errorf("the cluster_state of node %s is not ok", node.ID)
	}

	return nil
}

func (c *valkeyCluster) checkSeesWholeCluster(node *foreign.Service) error {
	if err := c.checkStateIsOK(node); err != nil {
		return err
	}

	view, err := c.ask(node, "CLUSTER", "NODES")
	if err != nil {
		return err
	}

	// A bracket marks a slot that is being migrated.
	showsTrouble := regexp.MustCompile(`fail|handshake|noaddr|disconnected|\[`).MatchString(view)
	hasAllRoles := strings.Count(view, "master") == valkeyShardCount && strings.Count(view, "slave") == len(c.All)-valkeyShardCount
	if showsTrouble || !hasAllRoles {
		return fmt.Errorf("node %s does not see a healthy cluster:\n%s", node.ID, view)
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
			return fmt.Errorf("node %s has not caught up with node %s: %v", replica.ID, primary.ID, ofReplica)
		}
	}

	return nil
}

func replicationOffsetIn(fields map[string]string) int {
	offset, _ := strconv.Atoi(fields["master_repl_offset"]) // Every node reports this number.
	return offset
}

// checkFlag demands that each observer gives a node a flag of CLUSTER NODES, such as master or fail.
func (c *valkeyCluster) checkFlag(observers []*foreign.Service, node *foreign.Service, flag string) error {
	// A line begins with the id, the address and the flags.
	withFlag := regexp.MustCompile(" " + regexp.QuoteMeta(c.addressOf(node)) + `@\S+ (\S+,)?` + flag + "[, ]")

	for _, observer := range observers {
		view, err := c.ask(observer, "CLUSTER", "NODES")
		if err != nil {
			return err
		}

		if !withFlag.MatchString(view) {
			return fmt.Errorf("node %s does not give node %s the flag %s:\n%s", observer.ID, node.ID, flag, view)
		}
	}

	return nil
}
