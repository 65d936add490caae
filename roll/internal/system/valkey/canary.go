package valkey

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/gomodule/redigo/redis"

	"tidal/roll/internal/system"
)

const (
	canaryPrefix = "tidal-canary:"
	// canaryLifeInSeconds lets the keys expire a day after their last write.
	canaryLifeInSeconds = "86400"
	// maxRedirections allows for a failover during a request, and for a slot that is moving.
	maxRedirections = 5
)

func describeCanary(map[string]string) string {
	return "counts in one key " + canaryPrefix + "N of each shard" + system.CanaryFindsLosses
}

// canary implements system.Canary. Each attempt raises one counter in each shard, so a counter that
// falls shows how many writes were lost.
type canary struct {
	cluster *cluster
	// entrances are the nodes that the canary asks unless a redirection names another.
	entrances []system.Node

	mu struct {
		sync.Mutex
		// keys has one key for each shard, and allKeys also has those that only earlier runs have used.
		keys, allKeys []*canaryKey
		progress      canaryProgress
		// nodesByAddress has the node of the recipe for each address that a redirection may name. This
		// machine may know a node under another address than its peers do.
		nodesByAddress map[string]system.Node
	}
}

// canaryKey is the canary's counter in one shard.
type canaryKey struct {
	name    string
	shard   string
	counter system.WriteCounter

	mu struct {
		sync.Mutex
		lastServer system.Node // the node that has last served the key
		// checkedServer is the id of the server that clients were last found to reach, or "".
		checkedServer string
		// writtenAt is a time by which this roll had written the key. It is zero before the first write.
		writtenAt time.Time
	}
}

// Canary implements system.Cluster.
func (c *cluster) Canary() system.Canary { return &canary{cluster: c, entrances: c.recipe.Nodes} }

// Attempt implements system.Canary.
func (c *canary) Attempt(ctx context.Context, _ uint64) error {
	keys, err := c.keys(ctx)
	if err != nil {
		return err
	}

	failures := make([]error, len(keys))
	var writing sync.WaitGroup
	for i, key := range keys {
		writing.Go(func() {
			failure := explain(ctx, c.raise(ctx, key))
			if failure == nil {
				failure = c.checkClientsReachServer(ctx, key)
			}
			if failure != nil {
				key.setCheckedServer("")
				failures[i] = fmt.Errorf("shard %s: %w", key.shard, failure)
			}
		})
	}
	writing.Wait()
	err = cmp.Or(failures...)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.progress.IsSearched = false
	if err == nil {
		c.mu.progress.RenewedAt = time.Now()
	}
	return err
}

// checkClientsReachServer fails if the server of a key has answered only because the canary knows its address from the
// recipe. It looks once after each change of the server and each failure, so that it adds no load in between.
func (c *canary) checkClientsReachServer(ctx context.Context, key *canaryKey) error {
	server := key.lastServer()
	isListed := slices.ContainsFunc(c.cluster.recipe.Nodes, func(listed system.Node) bool { return listed.ID == server.ID })
	if !isListed || key.checkedServer() == server.ID {
		return nil
	}

	if err := c.cluster.checkAddressOf(ctx, c.cluster.observeNode(ctx, server)); err != nil {
		return fmt.Errorf("%s serves it, but %w", server.ID, err)
	}
	key.setCheckedServer(server.ID)
	return nil
}

// keys returns one key for each shard. It chooses them at its first success.
func (c *canary) keys(ctx context.Context) ([]*canaryKey, error) {
	c.mu.Lock()
	chosen := c.mu.keys
	c.mu.Unlock()
	if len(chosen) > 0 {
		return chosen, nil
	}

	s := c.cluster.observeNodes(ctx, c.entrances)
	reference := s.reference()
	if reference == nil {
		return nil, s.nodes[0].silence
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.mu.keys) > 0 {
		return c.mu.keys, nil // Another attempt was faster.
	}
	if len(c.mu.allKeys) == 0 {
		c.mu.progress.RenewedAt = time.Now()
	}

	c.mu.nodesByAddress = map[string]system.Node{}
	for i := range reference.entries {
		member := &reference.entries[i]
		if listed := s.byID(member.id); listed != nil {
			c.mu.nodesByAddress[member.ip+":"+member.port] = listed.Node
			c.mu.nodesByAddress[member.hostname+":"+member.port] = listed.Node
		}
		if member.holdsSlots() {
			key := c.keyNamedLocked(keyInShard(member))
			key.shard = member.shardName()
			key.setLastServer(reference.Node)
			c.mu.keys = append(c.mu.keys, key)
		}
	}
	if len(c.mu.keys) == 0 {
		return nil, errors.New("no node holds slots")
	}
	return c.mu.keys, nil
}

// keyInShard returns the first key of the canary that a primary holds.
func keyInShard(primary *entry) string {
	for number := 0; ; number++ {
		if key := canaryPrefix + strconv.Itoa(number); primary.holdsSlot(slotOf(key)) {
			return key
		}
	}
}

// slotOf returns the slot of a key without a hash tag: its CRC-16/XMODEM, as the specification of the
// cluster defines.
func slotOf(key string) int {
	const polynomial, highestBit = 0x1021, 0x8000
	var checksum uint16
	for _, character := range []byte(key) {
		checksum ^= uint16(character) << 8
		for range 8 {
			overflows := checksum&highestBit != 0
			checksum <<= 1
			if overflows {
				checksum ^= polynomial
			}
		}
	}
	return int(checksum) % slotCount
}

// raise adds one to a key.
func (c *canary) raise(ctx context.Context, key *canaryKey) error {
	expected := key.counter.Acknowledged()
	raised, err := c.readNumber(ctx, key, "INCR", key.name)

	// A shard that was full before the roll may need that roll to raise its maxmemory. Its clients can
	// only read, so the canary does the same. If it fills up during the roll, that is a failure.
	if isRefusal(err, "OOM") && expected == 0 {
		_, err = c.readNumber(ctx, key, "GET", key.name)
		return err
	}
	if err != nil {
		return err
	}

	if raised <= expected && c.evictsKeys(ctx, key) {
		key.counter.Restart()
		expected = 0
	}
	key.counter.Wrote(expected, raised)
	key.noteWrite(time.Now())
	_, err = c.readNumber(ctx, key, "EXPIRE", key.name, canaryLifeInSeconds)
	return err
}

// evictsKeys reports whether the server of a key has evicted any. A cache that drops the canary's key has
// not lost it.
func (c *canary) evictsKeys(ctx context.Context, key *canaryKey) bool {
	answer := c.cluster.queries.ask(ctx, key.lastServer(), commandInfo)[0]
	return parseFields(answer.Value).number("evicted_keys") > 0
}

// LostWrites implements system.Canary.
func (c *canary) LostWrites(ctx context.Context) (uint64, error) {
	c.mu.Lock()
	keys := c.mu.allKeys
	progress := c.mu.progress
	c.mu.Unlock()

	lost := progress.EarlierLosses
	for _, key := range keys {
		expected := key.counter.Acknowledged()
		if expected == 0 {
			lost += key.knownLosses()
			continue
		}
		stored, err := c.readNumber(ctx, key, "GET", key.name)
		if err != nil {
			return 0, fmt.Errorf("read %s: %w", key.name, explain(ctx, err))
		}
		if stored < expected && c.evictsKeys(ctx, key) {
			stored = expected
		}
		lost += key.counter.Lost(expected, stored)
	}
	if lost == 0 && progress.HasExpiredWrites {
		return 0, system.Unknownf("the canary's keys have expired during the pause of the roll")
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.progress.IsSearched = true
	return lost, nil
}

// readNumber sends a command about a key, and returns its answer, or 0 for a key that is missing. It follows
// redirections as a client does, and repeats no command that a node may have run.
func (c *canary) readNumber(ctx context.Context, key *canaryKey, words ...string) (int64, error) {
	server := key.lastServer()
	untried := c.entrances
	isAsked := false

	for redirections := 0; ; {
		text, wasSent, err := c.sendTo(ctx, server, isAsked, words)
		switch {
		case err == nil:
			key.setLastServer(server)
			return strconv.ParseInt(cmp.Or(text, "0"), 10, 64)
		case !wasSent && redirections == 0 && len(untried) > 0:
			// A client that has no connection enters through any other node.
			server, untried = untried[0], untried[1:]
		case (isRefusal(err, "MOVED ") || isRefusal(err, "ASK ")) && redirections < maxRedirections:
			redirections++
			isAsked = isRefusal(err, "ASK ")
			server = c.targetOf(err, server)
		default:
			// The server may hang, and have been replaced, so the next request asks another one first.
			key.setLastServer(c.nodeAfter(server))
			return 0, err
		}
	}
}

// nodeAfter returns the entrance that follows server.
func (c *canary) nodeAfter(server system.Node) system.Node {
	nodes := c.entrances
	at := slices.IndexFunc(nodes, func(n system.Node) bool { return n.ID == server.ID })
	return nodes[(at+1)%len(nodes)]
}

// sendTo sends one command. isAsked says that the redirection ASK has led to this server.
func (c *canary) sendTo(ctx context.Context, server system.Node, isAsked bool, words []string) (text string, wasSent bool, _ error) {
	err := c.cluster.client.withConnection(ctx, server, func(connection redis.Conn) (err error) {
		wasSent = true
		if isAsked {
			if _, err = send(ctx, connection, "ASKING"); err != nil {
				return err
			}
		}
		text, err = send(ctx, connection, words...)
		return err
	})
	return text, wasSent, err
}

// targetOf returns the node that a redirection such as "MOVED 3999 10.0.0.2:6379" names. from has sent it.
func (c *canary) targetOf(redirection error, from system.Node) system.Node {
	address := redirection.Error()
	address = address[strings.LastIndexByte(address, ' ')+1:]

	c.mu.Lock()
	defer c.mu.Unlock()
	if listed, isListed := c.mu.nodesByAddress[address]; isListed && !strings.HasPrefix(address, ":") {
		return listed
	}

	// An address without a host means the host of the sender.
	colon := strings.LastIndexByte(address, ':')
	values := maps.Clone(from.Values)
	values["host"] = cmp.Or(address[:max(colon, 0)], from.Values["host"])
	values["port"] = address[colon+1:]
	return system.Node{ID: net.JoinHostPort(values["host"], values["port"]), Values: values}
}

func (k *canaryKey) lastServer() system.Node {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.lastServer
}

func (k *canaryKey) setLastServer(server system.Node) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.lastServer = server
}

func (k *canaryKey) checkedServer() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.mu.checkedServer
}

func (k *canaryKey) setCheckedServer(id string) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.mu.checkedServer = id
}
