package mvcc

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

// leaseFormat is the first byte of a stored lease, and of its value in SubDue.
const leaseFormat = 1

// expiryRows is the number of deleted rows after which an expiry leaves its other leases to the next entry.
const expiryRows = 4096

// lease is a stored lease. Its times are milliseconds, because the longest TTL nearly fills a time.Duration.
type lease struct {
	ttl      int64 // seconds
	deadline int64 // on State.Clock; the lease may expire once the clock is beyond it
	rows     int64 // by history.Weight
	own      bool  // a put with a TTL made it, and it ends with its last row
}

// GrantedTTL returns the TTL, in seconds, of a lease that was requested with a TTL.
func GrantedTTL(requested int64) int64 { return min(max(requested, history.MinTTL), history.MaxTTL) }

func leaseReader(b []byte) *wire.Reader {
	r := wire.NewReader(b)
	if r.Byte("format of a lease") != leaseFormat {
		r.Fail("format of a lease", "unknown to this release")
	}
	return r
}

func (d *data) findLease(id history.LeaseID) (l lease, found bool, err error) {
	v, err := d.readRecord(d.lease(id))
	if err != nil || v == nil {
		return lease{}, false, err
	}
	l, err = decodeLease(v)
	return l, true, err
}

func decodeLease(v []byte) (lease, error) {
	r := leaseReader(v)
	l := lease{ttl: int64(r.Uvarint("ttl")), deadline: int64(r.Uvarint("deadline")), rows: int64(r.Uvarint("rows")), own: r.Bool("own")}
	return l, r.Done()
}

// Leases calls f with the id and the TTL of each lease of a table, until f returns an error. store.ErrStop is no error.
func Leases(db Viewer, table api.TableID, f func(history.Lease) error) error {
	k := newKeys(table)
	return scan(db, bytes.Clone(k.start(SubLease)), k.end(SubLease), func(key, value []byte) error {
		r := wire.NewReader(key[prefixBytes:])
		id := history.LeaseID(r.Uint64("lease"))
		l, err := decodeLease(value)
		if err = cmp.Or(err, r.Done()); err != nil {
			return err
		}
		return f(history.Lease{ID: id, TTL: l.ttl})
	})
}

// existingLease is findLease with a refusal for a missing lease.
func (d *data) existingLease(id history.LeaseID) (lease, error) {
	l, found, err := d.findLease(id)
	if err == nil && !found {
		err = refusalError(LeaseNotFound)
	}
	return l, err
}

// eachDue calls f for the leases whose deadlines are in [from, to), in that order. It leaves their rows out.
func (k *keys) eachDue(db Viewer, from, to int64, f func(history.LeaseID, lease) error) error {
	return scan(db, bytes.Clone(k.due(from, 0)), k.due(to, 0), func(key, value []byte) error {
		at := wire.NewReader(key[prefixBytes:])
		r := leaseReader(value)
		l := lease{deadline: int64(at.Uint64("deadline")), ttl: int64(r.Uvarint("ttl"))}
		id := history.LeaseID(at.Uint64("lease"))
		if err := cmp.Or(at.Done(), r.Done()); err != nil {
			return err
		}
		return f(id, l)
	})
}

// eachAttached calls f for the keys of a lease, in order.
func (d *data) eachAttached(id history.LeaseID, f func(key string) error) error {
	lo := bytes.Clone(d.attached(id, ""))
	hi := d.end(SubAttached)
	if id != -1 { // the last id as an unsigned number
		hi = d.attached(history.LeaseID(uint64(id)+1), "")
	}
	return scan(d.src, lo, hi, func(key, _ []byte) error { return f(string(key[len(lo):])) })
}

func (w *Writer) saveLease(id history.LeaseID, l lease) {
	w.record = wire.AppendUvarint(append(w.record[:0], leaseFormat), uint64(l.ttl))
	w.record = wire.AppendUvarint(wire.AppendUvarint(w.record, uint64(l.deadline)), uint64(l.rows))
	w.records.set(w.b, w.lease(id), wire.AppendBool(w.record, l.own))
}

// restart gives a lease its whole TTL from now. A new lease has no deadline yet.
func (w *Writer) restart(id history.LeaseID, l lease) {
	if l.deadline != 0 {
		w.b.Delete(w.due(l.deadline, id))
	}
	l.deadline = w.state.Clock.Milliseconds() + l.ttl*int64(time.Second/time.Millisecond)
	w.b.Set(w.due(l.deadline, id), wire.AppendUvarint(append(w.record[:0], leaseFormat), uint64(l.ttl)))
	w.saveLease(id, l)
}

// saveRowCounts stores the row counts that replace has changed. A fixed order keeps the simulator's runs equal.
func (w *Writer) saveRowCounts() error {
	if len(w.unsavedRowCounts) == 0 {
		return nil
	}
	for _, id := range slices.Sorted(maps.Keys(w.unsavedRowCounts)) {
		change := w.unsavedRowCounts[id]
		l, found, err := w.findLease(id)
		if err != nil {
			return err
		}
		l.rows += change
		switch {
		case !found:
		case l.own && l.rows == 0:
			w.deleteLease(id, l)
		default:
			w.saveLease(id, l)
		}
	}
	if len(w.unsavedRowCounts) > manyRecords {
		w.unsavedRowCounts = map[history.LeaseID]int64{}
	}
	clear(w.unsavedRowCounts)
	return nil
}

func (w *Writer) grant(request []byte) error {
	q, err := history.DecodeLeaseRequest(request)
	if err != nil {
		return err
	}
	_, found, err := w.findLease(q.ID)
	switch {
	case err != nil:
		return err
	case q.ID == 0:
		return refusalError(LeaseNotFound)
	case found:
		return refusalError(LeaseExists)
	case w.state.Leases >= history.MaxLeases:
		return refusalError(TooManyLeases)
	}
	w.state.Leases++
	w.restart(q.ID, lease{ttl: GrantedTTL(q.TTL)})
	return nil
}

// grantOwn creates the lease of a put with a TTL. Every replica derives the same id from the change's cursor. It is
// scattered, so that it stays clear of the small ids that clients choose.
func (w *Writer) grantOwn(ttl int64) (history.LeaseID, error) {
	const scatter = 0x9e3779b97f4a7c15 // 2^64 divided by the golden ratio
	for n := uint64(w.state.Revision+1)<<16 + uint64(w.n); ; n++ {
		id := history.LeaseID(n * scatter >> 1)
		_, found, err := w.findLease(id)
		if err != nil {
			return 0, err
		}
		if !found && id != 0 {
			w.state.Leases++
			w.restart(id, lease{ttl: GrantedTTL(ttl), own: true})
			return id, nil
		}
	}
}

func (w *Writer) revoke(request []byte) error {
	q, err := history.DecodeLeaseRequest(request)
	if err != nil {
		return err
	}
	l, err := w.existingLease(q.ID)
	if err != nil {
		return err
	}
	return w.endLease(q.ID, l)
}

// endLease deletes a lease, and its rows in one revision.
func (w *Writer) endLease(id history.LeaseID, l lease) error {
	if l.rows > 0 {
		if err := w.eachAttached(id, func(key string) error { return w.deleteSpan(history.Key(key)) }); err != nil {
			return err
		}
	}
	w.deleteLease(id, l)
	return w.endRevision()
}

func (w *Writer) deleteLease(id history.LeaseID, l lease) {
	w.records.delete(w.b, w.lease(id))
	w.b.Delete(w.due(l.deadline, id))
	w.state.Leases--
}

// renew also renews a lease whose deadline has passed: its renewal may have waited for an owner.
func (w *Writer) renew(request []byte, o *Outcome) error {
	r := leaseReader(request)
	o.TTLs = make([]int64, r.Count("leases", 1))
	for i := range o.TTLs {
		id := history.LeaseID(r.Uvarint("lease"))
		l, found, err := w.findLease(id)
		if err != nil {
			return err
		}
		o.TTLs[i] = l.ttl
		if found {
			w.restart(id, l)
		}
	}
	return r.Done()
}

// expire ends each of the named leases that is overdue, and still has the deadline that the owner saw.
func (w *Writer) expire(request []byte) error {
	r := leaseReader(request)
	rows := int64(0)
	for range r.Count("leases", 2) {
		id := history.LeaseID(r.Uvarint("lease"))
		deadline := int64(r.Uvarint("deadline"))
		l, found, err := w.findLease(id)
		if err != nil {
			return err
		}
		// The clock is up to a millisecond behind an entry's proposal, so reaching the deadline is not enough.
		due := (l.deadline == deadline || defects.On(w.defect == ExpiryIgnoresRenewal)) && w.state.Clock.Milliseconds() > deadline
		if !found || !due || rows >= expiryRows {
			continue
		}
		if err = w.endLease(id, l); err != nil {
			return fmt.Errorf("expire lease %d: %w", id, err)
		}
		rows += l.rows
	}
	return r.Done()
}

// Leases answers a request for leases. elapsed is the time since the table's clock last moved.
func (r *Reader) Leases(q history.LeaseRequest, elapsed time.Duration) (list []history.Lease, err error) {
	now := (r.state.Clock + elapsed).Milliseconds()
	add := func(id history.LeaseID, l lease) error {
		list = append(list, history.Lease{ID: id, TTL: l.ttl, Remaining: max(l.deadline-now, 0) / int64(time.Second/time.Millisecond)})
		return r.take(0, 1)
	}
	if q.All {
		err = r.eachDue(r.src, 0, math.MaxInt64, add)
		return list, err
	}
	l, found, err := r.findLease(q.ID)
	if err != nil || !found {
		return nil, err
	}
	if err = add(q.ID, l); q.Keys {
		err = r.eachAttached(q.ID, func(key string) error {
			list[0].Keys = append(list[0].Keys, key)
			return r.take(len(key), 1)
		})
	}
	return list, err
}

// LockRows returns the rows that are named after their leases, as the contenders of a lock are. For each lock it adds
// the oldest row below its name that is not, since that row may block it.
func (r *Reader) LockRows() (rows []history.Row, err error) {
	names := map[string]bool{}
	keys := map[string]bool{}
	add := func(key string) error {
		if keys[key] {
			return nil
		}
		keys[key] = true
		return r.each(history.Key(key), latest(), func(_, stored []byte) error {
			row, failed := r.wholeRow(key, stored)
			rows = append(rows, row)
			return failed
		})
	}
	err = scan(r.src, bytes.Clone(r.start(SubAttached)), r.end(SubAttached), func(attached, _ []byte) error {
		name, ok := LockName(attached)
		if !ok {
			return nil
		}
		names[string(name)] = true
		return add(string(attached[prefixBytes+8:]))
	})
	contenders := maps.Clone(keys)
	for name := range names {
		if err != nil {
			break
		}
		var blocker string
		if blocker, err = r.oldestBelow(name, contenders); blocker != "" {
			err = add(blocker)
		}
	}
	return rows, explain(Outcome{}, err)
}

// oldestBelow returns the key of the oldest row below a lock's name that is not among skipped, or "". A lock with more
// rows than it reads cannot be taken.
func (r *Reader) oldestBelow(name string, skipped map[string]bool) (oldest string, err error) {
	var created int64
	left := api.MaxRows
	err = r.each(history.Prefix(name+"/"), latest(), func(key, stored []byte) error {
		if left == 0 {
			return store.ErrStop
		}
		left--
		if skipped[string(key)] {
			return nil
		}
		h, failed := DecodeHead(stored)
		if row := h.row(""); failed == nil && (oldest == "" || row.Created < created) {
			oldest = string(key)
			created = row.Created
		}
		return failed
	})
	return oldest, err
}

// LockName returns the lock for which the row of a key in SubAttached contends, if the row is named after its lease.
func LockName(attached []byte) (name []byte, ok bool) {
	suffix := strconv.AppendUint(append(make([]byte, 0, 17), '/'), binary.BigEndian.Uint64(attached[prefixBytes:]), 16)
	return bytes.CutSuffix(attached[prefixBytes+8:], suffix)
}
