package patroni

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system"
)

// outcomeQuery selects a primaryHistory. It takes the ids of the canary's transactions. txid_status fails for
// an id that the primary has not given out yet, so the query asks for that case first.
const outcomeQuery = `select json_build_object(
	'timeline', ` + timelineExpression + `,
	'not_committed', array(select id from unnest('{%s}'::bigint[]) id
		where case when id >= txid_snapshot_xmax(txid_current_snapshot()) then true else txid_status(id) <> 'committed' end))`

// primaryHistory is the present primary's record of the past.
type primaryHistory struct {
	Timeline     uint64   `json:"timeline"`
	NotCommitted []uint64 `json:"not_committed"`
	// timelineEnds maps each earlier timeline to the position at which its successor has branched off.
	timelineEnds map[uint64]uint64
}

// LostWrites implements system.Canary.
func (c *canary) LostWrites(ctx context.Context) (uint64, error) {
	writes := c.acknowledgedWrites()
	if len(writes) == 0 {
		return c.noteLost(nil), nil
	}
	conn, primary, err := c.connectToPrimary(ctx)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx) //nolint:errcheck // Nothing was written.

	var ids []string
	for _, committed := range writes {
		ids = append(ids, strconv.FormatUint(committed.Transaction, 10))
	}
	value, err := lastValue(ctx, conn, fmt.Sprintf(outcomeQuery, strings.Join(ids, ",")))
	if err != nil {
		return 0, err
	}
	var history primaryHistory
	if err = json.Unmarshal(value, &history); err != nil {
		return 0, fmt.Errorf("read the outcome of the commits: %w", err)
	}

	switches := readPage[[][]setting](ctx, c.cluster.queries, newNode(primary).url+"/history")
	if switches.Err != nil {
		return 0, switches.Err
	}
	history.timelineEnds = timelineEnds(switches.Value)

	lost, err := history.lostAmong(writes)
	if err != nil {
		return 0, err
	}
	return c.noteLost(lost), nil
}

// noteLost forgets some writes, so that no later search counts them again, and returns the number of all lost writes.
func (c *canary) noteLost(lost []write) uint64 {
	c.mu.Lock()
	defer c.mu.Unlock()

	var kept []write
	for _, committed := range c.mu.acknowledged {
		if slices.Contains(lost, committed) {
			c.mu.lost++
		} else {
			kept = append(kept, committed)
		}
	}

	c.mu.acknowledged = kept
	return c.mu.lost
}

// timelineEnds reads the page /history, whose rows begin with a timeline and the position of its end.
func timelineEnds(rows [][]setting) map[uint64]uint64 {
	ends := map[uint64]uint64{}
	for _, row := range rows {
		if len(row) < 2 {
			continue
		}
		timeline, timelineErr := strconv.ParseUint(row[0].text(), 10, 64)
		end, endErr := strconv.ParseUint(row[1].text(), 10, 64)
		if timelineErr == nil && endErr == nil {
			ends[timeline] = end
		}
	}
	return ends
}

// lostAmong returns the writes that the primary lacks. The status of a transaction is not enough for that,
// because a new primary gives the ids of lost transactions to others. But a write is also lost if its
// timeline was left before it. For example, a commit at position 900 of timeline 1 is gone if timeline 2
// has branched off at 800.
func (h *primaryHistory) lostAmong(writes []write) ([]write, error) {
	var lost []write
	for _, committed := range writes {
		end, hasEnded := h.timelineEnds[committed.Timeline]
		switch {
		case committed.Timeline > h.Timeline, slices.Contains(h.NotCommitted, committed.Transaction):
			lost = append(lost, committed)
		case committed.Timeline == h.Timeline:
		case !hasEnded:
			return nil, system.Unknownf("the history that Patroni keeps has no end of timeline %d", committed.Timeline)
		case end <= committed.Position:
			lost = append(lost, committed)
		}
	}
	return lost, nil
}

// What follows tells whether a node continues the history that it had before its stop. Its position alone does not tell
// that, because an older copy of its data soon writes past that position.

// These are the names of the facts. The first two take the number of a timeline.
const (
	logOfTimelineFormat          = "the end of its log on timeline %d"
	transactionsOfTimelineFormat = "its latest transactions on timeline %d"
	replayedTransactionsName     = "the latest transactions that it had replayed"
)

// progressQuery selects a progress. Any user may run it.
const progressQuery = `select json_build_object(
	'timeline', case when not pg_is_in_recovery() then ` + timelineExpression + ` end,
	'position', case when not pg_is_in_recovery() then pg_current_wal_lsn() - '0/0'::pg_lsn end,
	'transactions', txid_snapshot_xmax(txid_current_snapshot()),
	'transactions_at_checkpoint', (select (split_part(next_xid, ':', 1)::bigint << 32) + split_part(next_xid, ':', 2)::bigint
		from pg_control_checkpoint()))`

// progress says how far the history of a node has come.
type progress struct {
	// Timeline and Position are 0 on a replica.
	Timeline int64 `json:"timeline"`
	Position int64 `json:"position"`
	// Transactions is the id that follows that of the newest finished transaction.
	Transactions int64 `json:"transactions"`
	// TransactionsAtCheckpoint is the next free id at the last checkpoint. A stop and a promotion each make a
	// checkpoint, so the transactions that have run since then do not raise it.
	TransactionsAtCheckpoint int64 `json:"transactions_at_checkpoint"`
}

func (p progress) isPrimary() bool { return p.Timeline != 0 }

func (c *cluster) readProgress(ctx context.Context, n *node) (progress, error) {
	if !n.isRunning() {
		return progress{}, errNotRunning
	}

	answer := selectValue[progress](ctx, c.queries, n.server, progressQuery)
	return answer.Value, answer.Err
}

// addHistory notes facts that go missing with each promotion, so that continuesHistory judges them then.
func (c *cluster) addHistory(ctx context.Context, set *facts.Set, own *node) {
	now, err := c.readProgress(ctx, own)
	switch {
	case err != nil:
		set.AddUnread(kindHistory, err)
	case now.isPrimary():
		set.AddLevel(kindHistory, fmt.Sprintf(logOfTimelineFormat, now.Timeline), now.Position)
		set.AddLevel(kindHistory, fmt.Sprintf(transactionsOfTimelineFormat, now.Timeline), now.Transactions)
	default:
		set.AddLevel(kindHistory, replayedTransactionsName, now.Transactions)
	}
}

// continuesHistory reports whether the present history of a node contains a missing fact of the kind kindHistory.
func (c *cluster) continuesHistory(ctx context.Context, own *node, lost facts.Missing) bool {
	now, err := c.readProgress(ctx, own)
	if err != nil {
		return false
	}

	var formerTimeline uint64
	if _, err = fmt.Sscanf(lost.Name, logOfTimelineFormat, &formerTimeline); err != nil {
		// An older copy can write past the former position on the former timeline, during its crash recovery. Then only
		// its count of transactions shows the loss. A replica gets its transactions from its source.
		return !now.isPrimary() || now.TransactionsAtCheckpoint >= lost.Level
	}

	if now.isPrimary() && facts.LevelOf(formerTimeline) >= now.Timeline {
		return false
	}
	switches := readPage[[][]setting](ctx, c.queries, own.url+"/history")
	// Patroni may have dropped the row, or may not have written it yet. That is no sign of a loss.
	end, isKnown := timelineEnds(switches.Value)[formerTimeline]
	return !isKnown || facts.LevelOf(end) >= lost.Level
}
