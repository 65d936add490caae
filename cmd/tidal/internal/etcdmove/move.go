package etcdmove

import (
	"context"
	"errors"
	"fmt"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/client"
)

// Operator is the person or script that runs a move.
type Operator interface {
	shell.Notes
	NewProgressLine() *shell.ProgressLine
	// AwaitWriters returns once the writers of a source have stopped.
	AwaitWriters(ctx context.Context, source string) error
}

// Move copies between an etcd and a table, in either direction.
type Move struct {
	Operator

	table string
	tidal *client.Client
	etcd  *Etcd
}

// New returns a move. Survey needs no client of tidal.
func New(operator Operator, etcd *Etcd, tidal *client.Client, table string) *Move {
	return &Move{Operator: operator, table: table, tidal: tidal, etcd: etcd}
}

// Summary is the result of both directions.
type Summary struct {
	Table    string `json:"table"`
	Rows     int    `json:"rows"`
	Leases   int    `json:"leases"`
	Revision int64  `json:"revision"` // of the destination
	// Switch is the time from the stop of the writers until the destination was ready.
	Switch float64 `json:"switch_seconds"`
}

// despiteCompactions repeats a step for as long as etcd compacts the revision that it reads.
func (m *Move) despiteCompactions(step func() error) error {
	for {
		if err := step(); !errors.Is(err, rpctypes.ErrCompacted) {
			return err
		}
		m.Notef("etcd has compacted the revision that was being read; reading it again")
	}
}

// readCurrentEtcd returns etcd's keys at its current revision, and that revision.
func (m *Move) readCurrentEtcd(ctx context.Context) (keys keyspace, revision int64, _ error) {
	err := m.despiteCompactions(func() (failed error) {
		revision, failed = m.etcd.revision(ctx)
		if failed == nil {
			keys, failed = m.readEtcd(ctx, revision)
		}
		return failed
	})
	return keys, revision, err
}

// orEnded replaces an error by that of ctx, if ctx has ended.
func orEnded(ctx context.Context, err error) error {
	if err != nil && ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

func refusef(hint, format string, args ...any) error {
	return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf(format, args...)), hint)
}
