package table

import (
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/mvcc"
)

// The first byte of the clock's record.
const (
	plainState   = 1
	historyState = 2 // an mvcc.State follows; needs feature level 3
)

// clockRecord is the one record of SubClock.
type clockRecord struct {
	clock                          time.Duration
	generatedEvicted, keyedEvicted uint64
	history                        *mvcc.State // nil: the table has no history
}

// readClock returns the zero record if the table has none yet.
func readClock(db Reader, id api.TableID) (clockRecord, error) {
	v, found, err := db.Get(store.GroupKey(uint64(id), SubClock))
	if err != nil || !found {
		return clockRecord{}, err
	}
	return decodeClock(v)
}

func decodeClock(v []byte) (clockRecord, error) {
	r := wire.NewReader(v)
	format := r.Byte("format")
	if format != plainState && format != historyState {
		return clockRecord{}, fmt.Errorf("format %d: %w", format, wire.ErrNewer)
	}
	c := clockRecord{
		clock: time.Duration(r.Uvarint("clock")), generatedEvicted: r.Uvarint("forgotten of nodes"), keyedEvicted: r.Uvarint("forgotten of keys"),
	}
	if format == historyState {
		c.history = new(mvcc.ReadState(r))
	}
	return c, r.Done()
}

func (m *Machine) loadClock(c clockRecord) {
	m.clock = c.clock
	m.generated.evicted = c.generatedEvicted
	m.keyed.evicted = c.keyedEvicted
	if c.history != nil {
		m.history = m.newWriter(*c.history)
		m.published.Store(c.history)
	}
}

func (m *Machine) saveClock(b *store.Batch) {
	v := append(make([]byte, 0, 96), plainState)
	v = wire.AppendUvarint(v, uint64(m.clock))
	v = wire.AppendUvarint(v, m.generated.evicted)
	v = wire.AppendUvarint(v, m.keyed.evicted)
	if m.history != nil {
		state := m.history.State()
		v = mvcc.AppendState(v, &state)
		v[0] = historyState
	}
	b.Set(store.GroupKey(uint64(m.id), SubClock), v)
}
