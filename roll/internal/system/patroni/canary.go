package patroni

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/roll/internal/system"
)

// connectLimit limits the wait for one server, so that a machine that reboots leaves time for the others.
const connectLimit = 2 * time.Second

// writeStatements commit a write. PostgreSQL waits for its synchronous standbys only if a transaction has
// written to the log, which a message does without a table. The statements take the number of the attempt.
const writeStatements = `select set_config('synchronous_commit', 'on', true) where current_setting('synchronous_commit') in ('off', 'local');
select json_build_object(
	'position', pg_logical_emit_message(true, 'tidal-canary', '%d'::text) - '0/0'::pg_lsn,
	'transaction', txid_current(),
	'timeline', ` + timelineExpression + `)`

// timelineExpression is the primary's timeline, which is in the first eight digits of the name of a log file.
const timelineExpression = `('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint`

// errNoPrimary is the failure of an attempt for which some servers answered, and all of them as replicas.
var errNoPrimary = errors.New("no node takes writes")

// canary implements system.Canary.
type canary struct {
	cluster *cluster
	// away lists the nodes that are tried last.
	away []string

	mu struct {
		sync.Mutex
		primary      string  // the node that was the primary most recently
		acknowledged []write // in their order, without those that were found to be lost
		lost         uint64
	}
}

// write is a commit of the canary.
type write struct {
	Timeline    uint64 `json:"timeline"`
	Position    uint64 `json:"position"` // the end of its message in the log, which its commit follows
	Transaction uint64 `json:"transaction"`
}

// Canary implements system.Cluster.
func (c *cluster) Canary() system.Canary { return &canary{cluster: c} }

// Attempt implements system.Canary.
func (c *canary) Attempt(ctx context.Context, n uint64) error {
	conn, _, err := c.connectToPrimary(ctx)
	if errors.Is(err, errNoPrimary) && len(c.acknowledgedWrites()) == 0 && c.cluster.isStandbyCluster(ctx, c.nodesInOrder()) {
		return nil // Its clients can only read, and a replica has just answered a query.
	}
	if err != nil {
		return err
	}
	defer conn.Close(ctx) //nolint:errcheck // The commit has been acknowledged, or has failed.

	earlier := c.acknowledgedWrites()
	value, err := lastValue(ctx, conn, fmt.Sprintf(writeStatements, n))
	if err != nil {
		return err
	}
	var committed write
	if err = json.Unmarshal(value, &committed); err != nil {
		return fmt.Errorf("read the position of the commit: %w", err)
	}

	c.noteAcknowledged(committed, earlier)
	return nil
}

// noteAcknowledged adds a write. earlier has the writes that were acknowledged before it began. The ids of transactions
// only rise, so a primary that gives out the id of such a write again, or a lower one, does not have that write.
func (c *canary) noteAcknowledged(committed write, earlier []write) {
	c.noteLost(slices.DeleteFunc(earlier, func(former write) bool { return former.Transaction < committed.Transaction }))

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.acknowledged = append(c.mu.acknowledged, committed)
}

func (c *canary) acknowledgedWrites() []write {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.mu.acknowledged)
}

// connectToPrimary tries the nodes in turn, as libpq does for target_session_attrs=read-write.
func (c *canary) connectToPrimary(ctx context.Context) (*pgconn.PgConn, system.Node, error) {
	var firstFailure error
	hasFoundReplica := false
	for _, described := range c.nodesInOrder() {
		conn, err := c.connectIfPrimary(ctx, described)
		if err == nil {
			c.mu.Lock()
			c.mu.primary = described.ID
			c.mu.Unlock()
			return conn, described, nil
		}
		hasFoundReplica = hasFoundReplica || errors.Is(err, errNoPrimary)
		firstFailure = cmp.Or(firstFailure, fmt.Errorf("%s: %w", described.ID, err))
	}

	if hasFoundReplica {
		return nil, system.Node{}, errNoPrimary
	}
	return nil, system.Node{}, firstFailure
}

// nodesInOrder begins with the latest primary, and ends with the nodes that are away, because those may hang.
func (c *canary) nodesInOrder() []system.Node {
	c.mu.Lock()
	defer c.mu.Unlock()

	rank := func(described system.Node) int {
		switch {
		case slices.Contains(c.away, described.ID):
			return 2
		case described.ID == c.mu.primary:
			return 0
		}
		return 1
	}
	return slices.SortedStableFunc(slices.Values(c.cluster.recipe.Nodes), func(a, b system.Node) int { return rank(a) - rank(b) })
}

func (c *canary) connectIfPrimary(ctx context.Context, described system.Node) (*pgconn.PgConn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectLimit)
	defer cancel()
	conn, err := c.cluster.client.connect(ctx, databaseServerOf(described))
	if err != nil {
		return nil, err
	}

	readOnly, err := lastValue(ctx, conn, "show transaction_read_only")
	if err == nil && string(readOnly) == "off" {
		return conn, nil
	}
	_ = conn.Close(ctx) // Nothing was written.
	return nil, cmp.Or(err, errNoPrimary)
}

// isStandbyCluster reports whether Patroni has a standby leader instead of a primary. It asks the nodes in turn.
func (c *cluster) isStandbyCluster(ctx context.Context, nodes []system.Node) bool {
	for _, described := range nodes {
		list := readPage[memberList](ctx, c.queries, newNode(described).url+"/cluster")
		if list.Err == nil {
			leader := list.Value.leader()
			return leader != nil && leader.leadsStandbyCluster()
		}
	}
	return false
}

const (
	// savedCanaryFormat is the version of savedCanary.
	savedCanaryFormat = 1

	// These limits keep a savedCanary below 2 KiB.
	latestSavedWrites = 12
	mostSavedWrites   = 20
)

// savedCanary is a canary's state, which the journal keeps for the next run of its roll.
type savedCanary struct {
	Format int     `json:"format"`
	Writes []write `json:"writes"`
	Lost   uint64  `json:"lost"`
}

// Begin implements system.Canary.
func (c *canary) Begin(start system.CanaryStart) error {
	c.away = start.Away
	if start.Earlier == nil {
		return nil
	}

	var saved savedCanary
	if err := json.Unmarshal(start.Earlier, &saved); err != nil {
		return fmt.Errorf("read the canary's earlier writes: %w", err)
	}
	if saved.Format != savedCanaryFormat {
		return fmt.Errorf("the canary's earlier writes have format %d, and this program knows %d", saved.Format, savedCanaryFormat)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.acknowledged = saved.Writes
	c.mu.lost = saved.Lost
	return nil
}

// Save implements system.Canary. It keeps the latest writes, and the last one of each earlier timeline. A
// failover loses the end of a timeline, so those writes reveal every loss, although their count may be too low.
func (c *canary) Save() []byte {
	c.mu.Lock()
	defer c.mu.Unlock()

	saved := savedCanary{Format: savedCanaryFormat, Lost: c.mu.lost}
	for _, committed := range slices.Backward(c.mu.acknowledged) {
		isAmongLatest := len(saved.Writes) < latestSavedWrites
		endsItsTimeline := !slices.ContainsFunc(saved.Writes, func(later write) bool { return later.Timeline == committed.Timeline })
		hasRoom := len(saved.Writes) < mostSavedWrites
		if isAmongLatest || (endsItsTimeline && hasRoom) {
			saved.Writes = append(saved.Writes, committed)
		}
	}
	slices.Reverse(saved.Writes)

	text, _ := json.Marshal(saved) //nolint:errchkjson // Numbers always have an encoding.
	return text
}
