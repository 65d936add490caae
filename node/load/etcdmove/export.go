package etcdmove

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
)

// A transaction stays within etcd's default limits.
const (
	txnRows  = 128
	txnBytes = 1 << 20
)

// revisionMargin leaves room for the writes to the table until an etcd is prepared.
const revisionMargin = 1_000_000_000

// exporter copies a table into etcd.
type exporter struct {
	*Move

	anyRevision     bool
	mayStayWritable bool
}

// ExportOptions configure Export.
type ExportOptions struct {
	AnyRevision     bool // etcd's revision may be below the table's
	MayStayWritable bool // the export goes on if the table cannot be made read-only
}

// Export copies the table into etcd once the table's writers have stopped. A repeated export continues the copy.
func (m *Move) Export(ctx context.Context, o ExportOptions) (Summary, error) {
	x := &exporter{Move: m, anyRevision: o.AnyRevision, mayStayWritable: o.MayStayWritable}
	if _, _, err := x.prepare(ctx); err != nil { // a refusal must come before the outage, and before the table is read-only
		return Summary{}, err
	}
	if err := x.checkSeal(ctx); err != nil {
		return Summary{}, err
	}
	m.WarnOfRefusals(ctx, m.tidal, func(c api.ClientTraffic) bool { return c.Table == m.table && c.Writes > 0 })
	if err := m.AwaitWriters(ctx, "table "+m.table); err != nil {
		return Summary{}, err
	}
	since := time.Now()
	sealed, err := x.seal(ctx)
	if err != nil {
		return Summary{}, err
	}
	s, err := x.run(ctx)
	if sealed {
		m.Notef("table %[1]s is read-only, so that it takes no write that etcd lacks; `tidal tables read-only %[1]s off` undoes that", m.table)
	}
	s.Switch = time.Since(since).Seconds()
	return s, err
}

// checkSeal refuses an export whose table could not be made read-only. It tries that with the table's present setting.
func (x *exporter) checkSeal(ctx context.Context) error {
	if x.mayStayWritable {
		return nil
	}
	table, err := x.tidal.Table(ctx, x.table)
	if err != nil {
		return fmt.Errorf("table %s: %w", x.table, err)
	}

	_, err = x.tidal.SetReadOnly(ctx, x.table, table.ReadOnly)
	if forbidsSeal(err) {
		return refusef("export as an admin, or accept the loss with --leave-writable", "table %s would go on taking writes, which etcd will never get: %v", x.table, err)
	}
	return err
}

// seal makes the table read-only, unless that is forbidden and the operator has accepted it.
func (x *exporter) seal(ctx context.Context) (sealed bool, _ error) {
	_, err := x.tidal.SetReadOnly(ctx, x.table, true)
	if forbidsSeal(err) && x.mayStayWritable {
		x.Notef("warning: table %s goes on taking writes, which etcd will never get: it cannot be made read-only: %v", x.table, err)
		return false, nil
	}
	return err == nil, err
}

// forbidsSeal reports whether the client's role or the cluster's feature level allows no read-only table.
func forbidsSeal(err error) bool {
	code := api.CodeOf(err)
	return code == api.CodeForbidden || code == api.CodeConflict
}

// run copies and compares.
func (x *exporter) run(ctx context.Context) (Summary, error) {
	state, missing, err := x.prepare(ctx)
	if err != nil {
		return Summary{}, err
	}
	x.Notef("table %s has %s and %s at revision %d; writing %d", x.table, plural.Count(len(state.rows), "row"), plural.Count(len(state.leases), "lease"), state.Revision, len(missing))
	if err = x.write(ctx, state.leases, missing); err != nil {
		x.Notef("the export is unfinished, and the table's rows are unchanged; the same command continues it")
		return Summary{}, err
	}
	s, err := x.compare(ctx, state)
	if err == nil {
		x.Notef("etcd equals table %s", x.table)
	}
	return s, err
}

// withoutRevisions keeps of each row what an export preserves.
func withoutRevisions(rows keyspace) keyspace {
	out := make(keyspace, len(rows))
	for key, f := range rows {
		out[key] = fingerprint{value: f.value, head: api.RowHead{Lease: f.head.Lease}}
	}
	return out
}

// prepare reads both sides, and refuses an etcd that does not fit. It returns the table, and the rows that etcd lacks in the
// order of their creation.
func (x *exporter) prepare(ctx context.Context) (state *tableState, missing []api.Change, _ error) {
	theirs, revision, err := x.readCurrentEtcd(ctx)
	if err != nil {
		return nil, nil, err
	}
	state, err = x.readTable(ctx, func(row *api.Change) {
		if _, held := theirs[row.Key]; !held {
			missing = append(missing, api.Change{Key: row.Key, Value: bytes.Clone(row.Value), Head: row.Head})
		}
	})
	switch {
	case err != nil:
		return nil, nil, fmt.Errorf("table %s: %w", x.table, err)
	case state.Revision == 0:
		return nil, nil, refusef("`tidal tables history "+x.table+" 1h` turns it on, which cannot be undone", "table %s has no history", x.table)
	case state.Closed:
		return nil, nil, refusef("repeat that command first", "table %s has an unfinished import or restore", x.table)
	case revision < state.Revision && !x.anyRevision:
		return nil, nil, refusef(
			fmt.Sprintf("restore a snapshot of an empty etcd with `etcdutl snapshot restore --bump-revision %d --mark-compacted`", state.Revision+revisionMargin),
			"etcd is at revision %d, below the %d of table %s, so clients would see revisions go back", revision, state.Revision, x.table)
	}
	if keys := strangers(theirs, state); len(keys) > 0 {
		return nil, nil, refusef("export into an empty etcd", "etcd has %s that the table lacks, or has with another value: %s", plural.Count(len(keys), "key"), listKeys(keys))
	}
	slices.SortStableFunc(missing, func(a, b api.Change) int { return cmp.Compare(a.Head.Created, b.Head.Created) })
	return state, missing, nil
}

// strangers returns the keys of etcd that no earlier export of the table has left there. The leases of such an export
// may have ended in the table since.
func strangers(theirs keyspace, state *tableState) []string {
	ours := withoutRevisions(state.rows)
	var foreign, expired []string
	for key, f := range withoutRevisions(theirs) {
		own, held := ours[key]
		switch _, live := state.leases[f.head.Lease]; {
		case own == f:
		case !held && f.head.Lease != 0 && !live:
			expired = append(expired, key)
		default:
			foreign = append(foreign, key)
		}
	}
	if len(expired) == len(theirs) { // nothing shows that they came from this table
		foreign = expired
	}
	slices.Sort(foreign)
	return foreign
}

// write grants the leases, and puts the rows.
func (x *exporter) write(ctx context.Context, leases map[api.LeaseID]int64, rows []api.Change) error {
	g, granting := errgroup.WithContext(ctx)
	g.SetLimit(leaseCalls)
	for id, ttl := range leases {
		g.Go(func() error {
			_, err := call(granting, x.etcd, etcdserverpb.NewLeaseClient(x.etcd.conn).LeaseGrant, &etcdserverpb.LeaseGrantRequest{ID: int64(id), TTL: ttl})
			if errors.Is(err, rpctypes.ErrLeaseExist) {
				return nil
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	progress := x.StartProgress()
	defer progress.End()
	for done := 0; done < len(rows); {
		n := sameRevision(rows[done:])
		err := x.create(ctx, rows[done:done+n])
		if errors.Is(err, rpctypes.ErrLeaseNotFound) { // its stopped client has not renewed it
			err = x.create(ctx, slices.DeleteFunc(slices.Clone(rows[done:done+n]), func(row api.Change) bool { return row.Head.Lease != 0 }))
		}
		if err != nil {
			return err
		}
		done += n
		progress.Show(x.table+", writing", int64(done))
	}
	return nil
}

// sameRevision returns how many of the first rows go into one transaction. Rows of different leases never do: the
// contenders of a lock with equal revisions would all hold it.
func sameRevision(rows []api.Change) int {
	size := 0
	lease := api.LeaseID(0)
	for n, row := range rows {
		size += 2*len(row.Key) + len(row.Value) // the key is also compared
		lease = cmp.Or(lease, row.Head.Lease)
		if n > 0 && (n == txnRows || size > txnBytes || (row.Head.Lease != 0 && row.Head.Lease != lease)) {
			return n
		}
	}
	return len(rows)
}

// create puts rows if none of them exists, so that a repeated request changes nothing. compare finds what is missing.
func (x *exporter) create(ctx context.Context, rows []api.Change) error {
	txn := &etcdserverpb.TxnRequest{}
	for _, row := range rows {
		put := &etcdserverpb.PutRequest{Key: []byte(row.Key), Value: row.Value, Lease: int64(row.Head.Lease)}
		txn.Success = append(txn.Success, &etcdserverpb.RequestOp{Request: &etcdserverpb.RequestOp_RequestPut{RequestPut: put}})
		txn.Compare = append(txn.Compare, &etcdserverpb.Compare{Key: put.GetKey(), Target: etcdserverpb.Compare_VERSION, TargetUnion: &etcdserverpb.Compare_Version{}})
	}
	_, err := call(ctx, x.etcd, etcdserverpb.NewKVClient(x.etcd.conn).Txn, txn)
	return err
}

// compare reads both sides again. It disregards the rows of leases that have ended on either side, since their clients
// have stopped.
func (x *exporter) compare(ctx context.Context, copied *tableState) (s Summary, err error) {
	var theirs keyspace
	if theirs, s.Revision, err = x.readCurrentEtcd(ctx); err != nil {
		return s, err
	}
	live, err := x.etcd.leaseIDs(ctx)
	if err != nil {
		return s, err
	}
	now, err := x.readTable(ctx, nil)
	if err != nil {
		return s, err
	}
	s.Table = x.table
	s.Rows = len(theirs)
	s.Leases = len(live)
	endedHere := func(_ string, f fingerprint) bool { return f.head.Lease != 0 && now.leases[f.head.Lease] == 0 }
	maps.DeleteFunc(copied.rows, endedHere)
	if keys := copied.rows.differences(now.rows); len(keys) > 0 {
		return s, refusef("stop that writer too, and export into an empty etcd", "a client of table %s wrote %s after the switch", x.table, listKeys(keys))
	}
	for _, rows := range []keyspace{now.rows, theirs} {
		maps.DeleteFunc(rows, func(key string, f fingerprint) bool {
			return endedHere(key, f) || (f.head.Lease != 0 && !live[f.head.Lease])
		})
	}
	if keys := withoutRevisions(now.rows).differences(withoutRevisions(theirs)); len(keys) > 0 {
		return s, fault.WithHint(fmt.Errorf("etcd differs from table %s in %s: %s", x.table, plural.Count(len(keys), "key"), listKeys(keys)),
			"keep clients away from etcd until the export has ended")
	}
	return s, nil
}
