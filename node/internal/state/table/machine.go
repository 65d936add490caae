package table

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
	"tidal/node/kit/defects"
)

// Keyspaces of a table inside its group's. Those of package mvcc follow. The numbers are on disk: append only.
const (
	SubRow   = mvcc.SubRow        // key -> row
	SubID    = store.SubState + 1 // log index -> dedup record
	SubClock = store.SubState + 2 // one record: the clock and the newest evicted indexes
)

// manyPending is a number of rows that one batch of entries rarely exceeds.
const manyPending = 1024

// keptRowBytes is the largest buffer that a machine keeps between batches: a node has thousands of machines.
const keptRowBytes = 512

// Reader reads the database.
type Reader interface {
	Get(key []byte) (value []byte, found bool, err error)
}

// Scanner is a Reader with range scans.
type Scanner interface {
	Reader
	Scan(lo, hi []byte, f func(key, value []byte) error) error
}

// Answer is the result of a write.
type Answer struct {
	Code api.Code // "": success
	// Version is that of the write on success, and of the current row (0 if none) for a failed precondition.
	Version uint64
	// Index is the log entry that decided the answer. For a repeated write it is the entry that applied it.
	Index   uint64
	Message string // error message for the client
	// FailedChange is the number, from 1, of a batch's first change whose condition does not hold; otherwise 0.
	FailedChange int
	// History is the outcome of an operation that only history tables have. It must not be modified.
	History *mvcc.Outcome
	// Visited is the work of this replica for the entry, in the rows of a store.Meter. Package owner sets it.
	Visited int
}

// Err returns a refusal of a table as an *api.Error, or nil.
func (a *Answer) Err(table api.TableID) error {
	if a.Code == "" {
		return nil
	}
	e := &api.Error{Code: a.Code, Message: a.Message}
	switch {
	case a.Code == api.CodeBehind:
		e.At = api.Position{Table: table, Index: a.Index}
	case a.Version != 0:
		e.At = api.Version{Table: table, Index: a.Version}
	}
	return e
}

// Change is the effect of an entry on one row.
type Change = mvcc.Change

// Machine applies the entries of one table. All methods but Full, DedupTTL, EvictionDue,
// Knows and History belong to one goroutine.
type Machine struct {
	id    api.TableID
	db    Reader
	clock time.Duration // the table's clock

	clockDirty bool // the clock record needs saving

	ids         dedupIndex
	generated   dedupClass // node-generated ids
	keyed       dedupClass // ids from idempotency keys
	evictionDue atomic.Bool

	// pending and pendingRecords hold the row versions (0 for a delete) and dedup records written
	// since Committed, which the database does not show yet.
	pending        map[string]uint64
	pendingRecords map[uint64]dedupRecord

	key, row []byte // buffers of write; key begins with the prefix of SubRow

	history   *mvcc.Writer               // nil unless the table has history, which it never loses
	published atomic.Pointer[mvcc.State] // see History
	cache     *mvcc.Cache                // may be nil

	onChange      func(Change) // may be nil
	defect        Defect
	historyDefect mvcc.Defect
}

// Defect is an injected bug that a test must detect. The zero value is a correct machine.
type Defect uint8

// The defects.
const (
	NoDefect        Defect = iota
	BornNotCompared        // a write older than the dedup cache is applied
	HashNotCompared        // a different request with a reused id gets the first result
	ForgottenEarly         // dedup records expire after 1 % of their lifetime
	AnswerNotKept          // a failed precondition is not cached
	BatchInParts           // a batch reaches the database in two parts
	BatchUnseen            // a precondition misses the changes of an earlier batch
	BatchAgain             // a retried batch is applied again, and gets the first result
	BatchShort             // the last change of a batch of several is left out
	ValueFlipped           // one bit of each stored value is flipped
	TxnAgain               // a repeated transaction is evaluated again
)

// InjectDefect gives the machine a defect, before its first entry.
func (m *Machine) InjectDefect(d Defect) {
	m.defect = d
	if defects.On(d == ForgottenEarly) {
		m.generated.early = GeneratedTTL - GeneratedTTL/100
		m.keyed.early = KeyedTTL - KeyedTTL/100
	}
}

// OnChange makes Apply call f for each row that it writes or deletes, in order. The value is valid during the call.
// The database shows the change only at Committed.
func (m *Machine) OnChange(f func(Change)) { m.onChange = f }

// Open loads a table's machine from the database.
func Open(db Scanner, id api.TableID) (*Machine, error) {
	m := newMachine(db, id)
	record, err := readClock(db, id)
	if err != nil {
		return nil, fmt.Errorf("table %s: clock: %w", id, err)
	}
	m.loadClock(record)
	if err = m.loadRecords(db); err != nil {
		return nil, fmt.Errorf("table %s: %w", id, err)
	}
	return m, nil
}

func newMachine(db Reader, id api.TableID) *Machine {
	m := &Machine{
		id:             id,
		db:             db,
		generated:      dedupClass{ttl: GeneratedTTL},
		keyed:          dedupClass{ttl: KeyedTTL},
		key:            store.GroupKey(uint64(id), SubRow),
		pending:        map[string]uint64{},
		pendingRecords: map[uint64]dedupRecord{},
	}
	m.Bound(0, 0)
	m.ids.mu.known = map[api.RequestID]uint64{}
	return m
}

// SnapshotLoader builds a Machine from the key-value pairs of an incoming snapshot.
type SnapshotLoader struct{ m *Machine }

// NewSnapshotLoader returns an empty SnapshotLoader. db is the database that will hold the snapshot.
func NewSnapshotLoader(db Reader, id api.TableID) *SnapshotLoader {
	return &SnapshotLoader{newMachine(db, id)}
}

// Add processes the next pair in key order. The key begins with its keyspace. Neither slice is retained.
func (l *SnapshotLoader) Add(key, value []byte) error {
	var err error
	switch key[0] {
	case SubID:
		err = l.m.loadRecord(key[1:], value)
	case SubClock:
		var record clockRecord
		record, err = decodeClock(value)
		l.m.loadClock(record)
	}
	if err != nil {
		return fmt.Errorf("table %s: %w", l.m.id, err)
	}
	return nil
}

// Machine returns the finished machine. The snapshot must be in the database by then.
func (l *SnapshotLoader) Machine() *Machine { return l.m }

// Apply writes the effect of an entry into b, and returns the request id and an *Answer. Both are
// zero for an entry without a command, which comes from raft or only advances the clock. An error
// is fatal for the replica: the entry or the database is corrupt, or from a later release.
//
// elapsed is the leader's time between the entry before and this one. Rows that
// Apply wrote are seen by the next Apply, whether b is committed or not.
func (m *Machine) Apply(b *store.Batch, index, term uint64, elapsed time.Duration, data []byte) ([16]byte, any, error) {
	if len(data) == 0 {
		if elapsed > 0 || m.generated.anyExpired(m.clock) || m.keyed.anyExpired(m.clock) {
			m.tick(b, elapsed)
		}
		return [16]byte{}, nil, nil
	}
	c, err := wire.DecodeCommand(data)
	if err != nil {
		return [16]byte{}, nil, fmt.Errorf("table %s: entry %d of term %d: %w", m.id, index, term, err)
	}
	m.tick(b, elapsed)
	answer, err := m.applyOnce(b, index, &c)
	if err != nil {
		return [16]byte{}, nil, fmt.Errorf("table %s: entry %d of term %d: %w", m.id, index, term, err)
	}
	return c.ID, answer, nil
}

// tick advances the clock and evicts expired dedup records.
func (m *Machine) tick(b *store.Batch, elapsed time.Duration) {
	m.clock += max(elapsed, 0)
	if m.history != nil {
		m.history.Advance(max(elapsed, 0))
	}
	m.evict(b)
	m.clockDirty = true
}

// Flush writes the clock into b. Call it once after the last Apply of a batch.
func (m *Machine) Flush(b *store.Batch) {
	if m.clockDirty {
		m.clockDirty = false
		m.saveClock(b)
	}
}

// Committed notifies the machine that all batches passed to Apply are in the database.
func (m *Machine) Committed() {
	if len(m.pending) > manyPending {
		m.pending = map[string]uint64{} // a cleared map keeps its capacity, which slows every later clear
	}
	clear(m.pending)
	clear(m.pendingRecords)
	if cap(m.row) > keptRowBytes {
		m.row = nil
	}
	if m.history != nil {
		m.history.Committed()
		m.published.Store(new(m.history.State()))
	}
}

// Bound sets the memory limits of the dedup cache, in bytes. 0 selects MaxGeneratedBytes or MaxKeyedBytes.
func (m *Machine) Bound(generated, keyed int64) {
	m.generated.max = cmp.Or(generated, MaxGeneratedBytes)
	m.keyed.max = cmp.Or(keyed, MaxKeyedBytes)
}

// Join charges the dedup cache to a node's budget, until Leave.
func (m *Machine) Join(b *Budget) {
	m.generated.share = &b.generated
	m.keyed.share = &b.keyed
	for _, l := range []*dedupClass{&m.generated, &m.keyed} {
		l.share.used.Add(l.bytes.Load())
	}
}

// Leave releases the machine's share of the budget. No entry may be applied afterwards.
func (m *Machine) Leave() {
	for _, l := range []*dedupClass{&m.generated, &m.keyed} {
		if l.share != nil {
			l.share.used.Add(-l.bytes.Load())
			l.share = nil
		}
	}
}

// DedupTTL returns the time after the last entry by which all dedup records have expired, or 0 if
// there are none. It may be called from any goroutine.
func (m *Machine) DedupTTL() time.Duration {
	switch {
	case m.keyed.bytes.Load() > 0:
		return KeyedTTL
	case m.generated.bytes.Load() > 0:
		return GeneratedTTL
	}
	return 0
}

// EvictionDue reports whether the last entry left expired dedup records for further entries to evict. It
// may be called from any goroutine.
func (m *Machine) EvictionDue() bool { return m.evictionDue.Load() }

// Full reports whether a dedup class is at its limit, so that new writes must wait for evictions.
// It may be called from any goroutine.
func (m *Machine) Full(keyed bool) bool {
	l := m.class(keyed)
	return l.bytes.Load() >= l.max
}

// Knows reports whether the dedup cache has a request id. It may be called from any goroutine.
func (m *Machine) Knows(id api.RequestID) bool {
	_, known := m.ids.find(id)
	return known
}

func (m *Machine) applyOnce(b *store.Batch, index uint64, c *wire.Command) (*Answer, error) {
	at, known := m.ids.find(c.ID)
	if c.Op == api.OpRenew || (known && defects.On(m.defect == TxnAgain) && c.Op == api.OpTxn) { // a repeated renewal does no harm
		r, err := m.execute(b, index, c)
		return m.answer(r, index), err
	}
	if known {
		if defects.On(m.defect == BatchAgain) && c.Op == api.OpBatch {
			if err := m.batch(b, index, c.Value); err != nil {
				return nil, err
			}
		}
		return m.replay(c, at)
	}
	if !c.ID.IsZero() && c.Born < m.class(c.Keyed).evicted && !defects.On(m.defect == BornNotCompared) {
		// This entry has no effect. Only the sending router knows whether an earlier attempt may have been
		// applied. Born = 0 (no known position) precedes every record.
		return &Answer{
			Code: api.CodeBehind, Index: index,
			Message: "the node that received the request was too far behind the table to rule out a duplicate write",
		}, nil
	}
	r, err := m.execute(b, index, c)
	if err != nil {
		return nil, err
	}
	if !c.ID.IsZero() && (r.outcome != outcomeFailed || !defects.On(m.defect == AnswerNotKept)) {
		m.storeRecord(b, dedupRecord{id: c.ID, keyed: c.Keyed, hash: c.Hash, at: m.clock, index: index, result: r})
	}
	return m.answer(r, index), nil
}

// replay returns the cached result for a request that the entry with index at has applied.
func (m *Machine) replay(c *wire.Command, at uint64) (*Answer, error) {
	before, err := m.readRecord(at)
	if err != nil {
		return nil, err
	}
	if before.hash != c.Hash && !defects.On(m.defect == HashNotCompared) {
		return &Answer{
			Code: api.CodeIDReused, Index: at,
			Message: "this request id was already used for a different request",
		}, nil
	}
	return m.answer(before.result, at), nil
}

// execute applies c if its preconditions hold.
func (m *Machine) execute(b *store.Batch, index uint64, c *wire.Command) (result, error) {
	if m.history == nil || !m.history.Closed() {
		if failed, err := m.checkConditions(b, c); err != nil || failed.outcome != 0 {
			return failed, err
		}
	}
	if m.history != nil {
		o, err := m.history.Apply(b, c)
		return historyResult(c, o), err
	}
	var err error
	switch c.Op {
	case api.OpBatch:
		err = m.batch(b, index, c.Value)
	case api.OpPut, api.OpDelete:
		m.write(b, Change{Change: api.Change{Key: c.Key, Value: c.Value, Delete: c.Op == api.OpDelete}, Version: index})
	case wire.OpConfigure, api.OpLoad:
		return m.switchToHistory(b, index, c)
	case api.OpTxn, api.OpCompact, api.OpGrant, api.OpRevoke, api.OpRenew, wire.OpTick, wire.OpExpire:
		return historyResult(c, &mvcc.Outcome{Refusal: mvcc.NoHistory}), nil
	default:
		err = fmt.Errorf("operation %s: %w", c.Op, wire.ErrNewer)
	}
	return result{outcome: outcomeDone, version: index}, err
}

// checkConditions returns the result of a command with a condition that does not hold, or else the zero result.
func (m *Machine) checkConditions(b *store.Batch, c *wire.Command) (result, error) {
	if len(c.IfMatch) > 0 || c.IfAbsent || c.IfExists {
		now, err := m.version(b, c.Key)
		if err != nil || m.conditionsHold(c, now) {
			return result{}, err
		}
		return result{outcome: outcomeFailed, version: now}, nil
	}
	if c.Op != api.OpBatch {
		return result{}, nil
	}
	return m.checkVersions(b, c)
}

// checkVersions is checkConditions for the changes of a batch. A row's version is stored with its value, so the bytes
// that the raft loop reads for them have a limit. They come from b, so that every replica counts the same.
func (m *Machine) checkVersions(b *store.Batch, c *wire.Command) (result, error) {
	each := wire.ReadChanges(c.Value)
	read := 0
	for n := uint64(1); each.Next(); n++ {
		if each.IfVersion == (api.Version{}) {
			continue
		}
		stored, found, err := b.Get(rowKey(m.id, string(each.Key)))
		var head mvcc.Head
		if err == nil && found {
			head, err = mvcc.DecodeHead(stored)
		}
		if err != nil || !found || each.IfVersion != (api.Version{Table: m.id, Index: uint64(head.Modified)}) {
			return result{outcome: outcomeChangeFailed, version: n}, err
		}
		read += len(stored)
		if read > mvcc.MaxApplyBytes {
			return historyResult(c, &mvcc.Outcome{Refusal: mvcc.TooManyBytes}), nil
		}
	}
	return result{}, each.Err()
}

// batch applies the changes of a batch in order.
func (m *Machine) batch(b *store.Batch, index uint64, changes []byte) error {
	each := wire.ReadChanges(changes)
	for first := true; each.Next(); first = false {
		if defects.On(m.defect == BatchShort) && each.Len() == 0 && !first {
			break
		}
		key := string(each.Key)
		m.write(b, Change{Change: api.Change{Key: key, Value: each.Value, Delete: each.Delete}, Version: index})
		if defects.On(m.defect == BatchUnseen) {
			delete(m.pending, key)
		}
		if defects.On(m.defect == BatchInParts) && each.Len() == 1 {
			if err := b.Cut(); err != nil {
				return err
			}
		}
	}
	return each.Err()
}

// write is the only place where a row of a table without history changes.
func (m *Machine) write(b *store.Batch, c Change) {
	m.key = append(m.key[:store.GroupPrefix+1], c.Key...)
	if c.Delete {
		b.Delete(m.key)
		m.pending[c.Key] = 0
	} else {
		m.row = mvcc.AppendPlain(slices.Grow(m.row[:0], 1+binary.MaxVarintLen64+len(c.Value)), c.Version, c.Value)
		if defects.On(m.defect == ValueFlipped) {
			m.row[len(m.row)-1] ^= 1
		}
		b.Set(m.key, m.row)
		m.pending[c.Key] = c.Version
	}
	m.report(c)
}

func (m *Machine) report(c Change) {
	if m.onChange != nil {
		m.onChange(c)
	}
}

// conditionsHold reports whether the conditions of c hold for a row of that version, 0 for
// none.
func (m *Machine) conditionsHold(c *wire.Command, now uint64) bool {
	switch {
	case c.IfAbsent && now != 0, c.IfExists && now == 0:
		return false
	case len(c.IfMatch) == 0:
		return true
	}
	return now != 0 && slices.Contains(c.IfMatch, api.Version{Table: m.id, Index: now})
}

// version returns the version of a row, 0 if there is none.
func (m *Machine) version(b *store.Batch, key string) (uint64, error) {
	if m.history != nil {
		return m.history.Version(b, key)
	}
	if v, ok := m.pending[key]; ok {
		return v, nil
	}
	row, _, err := Get(m.db, m.id, key)
	return row.Version, err
}

// answer builds the Answer for the result of the entry at an index.
func (m *Machine) answer(r result, index uint64) *Answer {
	a := &Answer{Version: r.version, Index: index, History: r.history}
	switch {
	case r.outcome == outcomeChangeFailed:
		a.Code = api.CodePreconditionFailed
		a.Version = 0
		a.FailedChange = int(r.version)
		a.Message = fmt.Sprintf("change %d of the batch: the row does not have its if_version", r.version)
	case r.outcome == outcomeFailed && r.version == 0:
		a.Code = api.CodePreconditionFailed
		a.Message = "the row does not exist"
	case r.outcome == outcomeFailed:
		a.Code = api.CodePreconditionFailed
		a.Message = "the row's version is " + api.ETag(api.Version{Table: m.id, Index: r.version})
	case r.history != nil && r.history.Refusal != 0:
		refusal := r.history.Err()
		a.Code = refusal.Code
		a.Message = refusal.Message
	case r.history != nil:
		a.Version = uint64(r.history.Revision)
	}
	return a
}
