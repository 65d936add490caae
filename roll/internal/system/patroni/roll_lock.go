package patroni

import (
	"context"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"tidal/roll/internal/system"
)

// lockPrefix begins the application_name of a session that claims the lock. Every user sees the names of all sessions,
// also on a replica.
const lockPrefix = "tidal-roll:"

// RollLock implements system.Cluster.
func (c *cluster) RollLock(holder system.Claim) system.RollLock {
	return &system.SessionLock{Holder: holder, Nodes: c.recipe.Nodes, Connect: c.connectForLock, Shown: c.claimsAt}
}

func (c *cluster) claimsAt(ctx context.Context, node system.Node) ([]string, error) {
	conn, err := c.client.connect(ctx, databaseServerOf(node))
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }() // Nothing was written.

	names, err := lastValue(ctx, conn,
		"select coalesce(string_agg(application_name, ' '), '') from pg_stat_activity where application_name like '"+lockPrefix+"%'")
	return strings.Fields(strings.ReplaceAll(string(names), lockPrefix, "")), err
}

func (c *cluster) connectForLock(ctx context.Context, node system.Node) (system.LockSession, error) {
	conn, err := c.client.connect(ctx, databaseServerOf(node))
	if err != nil {
		return nil, err
	}
	return lockSession{conn: conn}, nil
}

// lockSession implements system.LockSession.
type lockSession struct{ conn *pgconn.PgConn }

// Show implements system.LockSession.
func (s lockSession) Show(ctx context.Context, text string) error {
	const query = "select set_config('application_name', $1, false)"
	return s.conn.ExecParams(ctx, query, [][]byte{[]byte(lockPrefix + text)}, nil, nil, nil).Read().Err
}

// Close implements system.LockSession.
func (s lockSession) Close(ctx context.Context) {
	_ = s.conn.Close(ctx) // The session ends in any case.
}
