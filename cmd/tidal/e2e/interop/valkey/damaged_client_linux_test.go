package valkey_test

// This file has the test's own client of a Valkey Cluster, and keeps ledgers with it.

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/gomodule/redigo/redis"

	"tidal/cmd/tidal/e2e/harness/foreign"
)

// mostValkeyRedirections ends a request that nodes send back and forth.
const mostValkeyRedirections = 5

// valkeyKeyIn returns a key whose hash tag puts it into a shard. All such keys of a shard have the same slot.
func valkeyKeyIn(shardIndex int, name string) string {
	tags := [valkeyShardCount]string{"{b}", "{c}", "{a}"}
	return tags[shardIndex] + name
}

// valkeyClient keeps one connection for each shard, as an application does. It follows MOVED and ASK, which say that a
// command has not run. It never repeats a command that has failed. It is safe for concurrent use.
type valkeyClient struct {
	cluster      *valkeyCluster
	requestLimit time.Duration

	// strayNode has left the cluster, so the client avoids it. It is usually nil.
	strayNode atomic.Pointer[foreign.Service]

	// ledgerGate is locked to keep the ledgers from writing.
	ledgerGate sync.RWMutex

	mu          sync.Mutex
	connections [valkeyShardCount]redis.Conn
	entryCount  int
}

func newValkeyClient(t *testing.T, cluster *valkeyCluster, requestLimit time.Duration) *valkeyClient {
	t.Helper()

	client := &valkeyClient{cluster: cluster, requestLimit: requestLimit}
	t.Cleanup(func() {
		client.mu.Lock()
		defer client.mu.Unlock()

		for shardIndex := range valkeyShardCount {
			client.disconnectLocked(shardIndex)
		}
	})

	return client
}

// send runs a command whose key is in a shard.
func (c *valkeyClient) send(shardIndex int, command string, args ...any) (any, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	var address string
	for range mostValkeyRedirections {
		if err := c.connectLocked(shardIndex, address); err != nil {
			return nil, err
		}

		answer, err := c.connections[shardIndex].Do(command, args...)
		if err == nil {
			return answer, nil
		}

		var kind string
		kind, address = redirectionIn(err)
		if kind == "ASK" {
			return c.sendToImportingNode(address, command, args)
		}

		c.disconnectLocked(shardIndex)
		if kind != "MOVED" {
			return nil, err
		}
	}

	return nil, errors.New("the nodes keep redirecting the request")
}

// redirectionIn reads an error such as "MOVED 3300 127.0.0.11:7000". For any other error, kind is neither MOVED nor ASK.
func redirectionIn(err error) (kind, address string) {
	words := strings.Fields(err.Error())
	if len(words) != 3 {
		return "", ""
	}

	return words[0], words[2]
}

// connectLocked opens a shard's connection if it has none. Without an address, it takes each node in turn.
func (c *valkeyClient) connectLocked(shardIndex int, address string) error {
	if c.connections[shardIndex] != nil {
		return nil
	}

	if address == "" {
		entries := nodesWithout(c.cluster.All, c.strayNode.Load())
		c.entryCount++
		address = c.cluster.addressOf(entries[c.entryCount%len(entries)])
	}

	connection, err := c.cluster.connectAsApplication(address, c.requestLimit)
	if err != nil {
		return err
	}

	c.connections[shardIndex] = connection
	return nil
}

func (c *valkeyClient) disconnectLocked(shardIndex int) {
	if connection := c.connections[shardIndex]; connection != nil {
		_ = connection.Close() // It may be broken already.
	}

	c.connections[shardIndex] = nil
}

func (c *valkeyClient) sendToImportingNode(address, command string, args []any) (any, error) {
	connection, err := c.cluster.connectAsApplication(address, c.requestLimit)
	if err != nil {
		return nil, err
	}
	defer connection.Close()

	if _, err = connection.Do("ASKING"); err != nil {
		return nil, err
	}

	return connection.Do(command, args...)
}

// holdLedgers waits for the writes of the ledgers that are under way, and lets no other begin until release is called.
func (c *valkeyClient) holdLedgers() (release func()) {
	c.ledgerGate.Lock()
	return c.ledgerGate.Unlock
}

// valkeyLedgerStore keeps each number in every shard. So a write fails if any shard refuses it, and a number is lost if
// any shard has lost it.
type valkeyLedgerStore struct {
	client *valkeyClient
	name   string
}

func (s valkeyLedgerStore) StoreNumber(number int) error {
	s.client.ledgerGate.RLock()
	defer s.client.ledgerGate.RUnlock()

	for shardIndex := range valkeyShardCount {
		if _, err := s.client.send(shardIndex, "SADD", valkeyKeyIn(shardIndex, s.name), number); err != nil {
			return fmt.Errorf("shard %d: %w", shardIndex+1, err)
		}
	}

	return nil
}

func (s valkeyLedgerStore) StoredNumbers() ([]int, error) {
	var inAllShards []int
	for shardIndex := range valkeyShardCount {
		inShard, err := s.numbersIn(shardIndex)
		if err != nil {
			return nil, fmt.Errorf("shard %d: %w", shardIndex+1, err)
		}

		if shardIndex == 0 {
			inAllShards = inShard
		} else {
			inAllShards = slices.DeleteFunc(inAllShards, func(number int) bool { return !slices.Contains(inShard, number) })
		}
	}

	return inAllShards, nil
}

func (s valkeyLedgerStore) numbersIn(shardIndex int) ([]int, error) {
	return redis.Ints(s.client.send(shardIndex, "SMEMBERS", valkeyKeyIn(shardIndex, s.name)))
}
