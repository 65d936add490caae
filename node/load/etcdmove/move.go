package etcdmove

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/bytesize"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// Operator is the person or script that runs a move.
type Operator interface {
	phrase.Notes
	// StartProgress begins to show the progress of a long step.
	StartProgress() phrase.Progress
	// WarnOfRefusals names the clients of tidal whose requests the move is going to refuse.
	WarnOfRefusals(ctx context.Context, tidal *client.Client, refuses func(api.ClientTraffic) bool)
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
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf(format, args...)), hint)
}

// Limits of a history table that etcd lacks.
const (
	maxLeases    = 1_000_000
	maxLeaseRows = 50_000
)

const limitsHint = "delete or change them in etcd, and run the command again"

// checkSize returns an error if no table takes the row.
func checkSize(row *api.Change) error {
	switch {
	case len(row.Key) > api.MaxHistoryKey:
		return fmt.Errorf("the key %.100q has %d bytes: the limit is %d", row.Key, len(row.Key), api.MaxHistoryKey)
	case len(row.Value) > api.MaxHistoryValue:
		return fmt.Errorf("the value of %.100q has %d bytes: the limit is %d", row.Key, len(row.Value), api.MaxHistoryValue)
	}
	return nil
}

// survey reads all of etcd, and lists what exceeds the limits of a table. It returns etcd's keys.
func (m *Move) survey(ctx context.Context) (keys keyspace, s Summary, _ error) {
	err := m.despiteCompactions(func() (failed error) {
		keys, s, failed = m.surveyOnce(ctx)
		return failed
	})
	return keys, s, err
}

func (m *Move) surveyOnce(ctx context.Context) (keyspace, Summary, error) {
	leases, err := m.etcd.leaseIDs(ctx)
	if err != nil {
		return nil, Summary{}, err
	}
	s := Summary{Table: m.table, Leases: len(leases)}
	if s.Revision, err = m.etcd.revision(ctx); err != nil {
		return nil, s, err
	}
	var over []error
	rows := keyspace{}
	attached := map[api.LeaseID]int{}
	size := int64(0)
	progress := m.StartProgress()
	err = m.etcd.scan(ctx, s.Revision, func(row *api.Change) error {
		if bad := checkSize(row); bad != nil {
			over = append(over, bad)
		}
		rows[row.Key] = fingerprintOf(row)
		size = size + int64(len(row.Key)+len(row.Value))
		attached[row.Head.Lease]++
		progress.Show(m.table+", checking etcd", int64(len(rows)))
		return nil
	})
	progress.End()
	if err != nil {
		return nil, s, err
	}
	for _, id := range slices.Sorted(maps.Keys(attached)) {
		if id != 0 && attached[id] > maxLeaseRows {
			over = append(over, fmt.Errorf("lease %s has %d keys: the limit is %d", id, attached[id], maxLeaseRows))
		}
	}
	if len(leases) > maxLeases {
		over = append(over, fmt.Errorf("etcd has %d leases: the limit is %d", len(leases), maxLeases))
	}
	s.Rows = len(rows)
	m.Notef("etcd has %s of %s and %s at revision %d", plural.Count(s.Rows, "key"), bytesize.Text(size), plural.Count(s.Leases, "lease"), s.Revision)
	for _, bad := range over {
		m.Notef("%v", bad)
	}
	if len(over) > 0 {
		return nil, s, refusef(limitsHint, "a table cannot hold %d of etcd's keys and leases, and nothing was copied", len(over))
	}
	return rows, s, nil
}
