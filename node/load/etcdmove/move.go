package etcdmove

import (
	"context"
	"errors"
	"fmt"
	"time"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// Operator is the person or script that runs a move.
type Operator interface {
	phrase.Notes
	// StartProgress begins to show the progress of a long step.
	StartProgress() Progress
	// WarnOfRefusals names the clients of tidal whose requests the move is going to refuse.
	WarnOfRefusals(ctx context.Context, tidal *client.Client, refuses func(api.ClientTraffic) bool)
	// AwaitWriters returns once the writers of a source have stopped.
	AwaitWriters(ctx context.Context, source string) error
}

// Progress shows how many rows of a step are done.
type Progress interface {
	Show(step string, rows int64)
	End() time.Duration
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
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf(format, args...)), hint)
}
