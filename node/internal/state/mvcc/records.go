package mvcc

import (
	"bytes"
	"fmt"

	"github.com/cespare/xxhash/v2"

	"tidal/node/internal/disk/store"
	"tidal/node/kit/defects"
)

const (
	// manyRecords is a number of records that one batch of entries rarely exceeds.
	manyRecords = 1024
	// maxRecord is the size up to which a record is kept in memory. Only rows from before the
	// switch are larger.
	maxRecord = 2 * maxInline
	// A read of an absent row that the filter does not cover yet adds about scanBytes of heads to
	// the filter. That costs as much as the read.
	scanBytes = 4 << 10
)

// records is the only way by which a Writer reads and changes single heads and leases. A stale
// record would make the replicas differ. A snapshot, a drop and a batch that fails all end the
// Writer, and no other Writer has its key space.
type records struct {
	keys

	used  []record       // what the open batch has read or written
	index map[string]int // into used
	cache *Cache         // may be nil
	// space is a number that separates this writer's keys in the shared cache from those of other
	// writers. While it is 0, reads bypass the cache: before the first commit, and after a range
	// delete. The next commit takes a new number, so the old entries are never found again.
	space uint64

	scannedTo []byte // the filter has all rows before this database key
	epoch     uint64 // of the filter, for which scannedTo holds
	pause     int    // reads of absent rows before the scan goes on
}

// record is a pair of the database. The value of an absent key is nil.
type record struct {
	key   string
	value []byte
}

func (r *records) keep(key, value []byte) {
	if i, known := r.index[string(key)]; known {
		r.used[i].value = value
		return
	}
	kept := record{string(key), value}
	r.index[kept.key] = len(r.used)
	r.used = append(r.used, kept)
}

func (r *records) forget() {
	if len(r.used) > manyRecords {
		r.index = map[string]int{} // a cleared map keeps its capacity, which slows every later clear
	}
	clear(r.index)
	r.used = nil
}

// hash differs for equal keys of different spaces, because the factor is odd.
func (r *records) hash(ofKey uint64) uint64 { return ofKey + r.space*0x9e3779b97f4a7c15 }

// get returns a record, or nil.
func (r *records) get(b *store.Batch, key []byte) ([]byte, error) {
	if i, known := r.index[string(key)]; known {
		return r.used[i].value, nil
	}
	value, err := r.read(b, key)
	if err == nil && r.cache != nil && r.cache.Verify {
		err = verify(b, key, value)
	}
	if err == nil && len(value) <= maxRecord {
		r.keep(key, value)
	}
	return value, err
}

func verify(b *store.Batch, key, cached []byte) error {
	stored, _, err := b.Get(key)
	if err == nil && !bytes.Equal(stored, cached) {
		return fmt.Errorf("the cache has %.64q for key %q, and the database %.64q", cached, key, stored)
	}
	return err
}

// read returns a record that the open batch has not used.
func (r *records) read(b *store.Batch, key []byte) ([]byte, error) {
	if r.space == 0 {
		value, _, err := b.Get(key)
		return value, err
	}
	hash := r.hash(xxhash.Sum64(key))
	if value, known := r.cache.get(hash, key); known {
		return value, nil
	}
	if r.epoch != r.cache.epoch {
		r.epoch = r.cache.epoch
		r.scannedTo = nil
	}
	covered := bytes.Compare(key, r.scannedTo) < 0
	if covered && !r.cache.mayExist(hash) {
		return nil, nil
	}
	value, found, err := b.GetCommitted(key)
	if err == nil && !found && !covered && key[store.GroupPrefix] == SubRow {
		err = r.extendFilter(b)
	}
	return value, err
}

// extendFilter adds the next few rows to the filter.
func (r *records) extendFilter(b *store.Batch) error {
	if r.pause > 0 {
		r.pause--
		return nil
	}
	from := r.scannedTo
	if from == nil {
		from = bytes.Clone(r.start(SubRow))
	}
	end := bytes.Clone(r.end(SubRow))
	scanned := 0
	err := scan(b, from, end, func(key, head []byte) error {
		if scanned >= min(scanBytes, r.cache.limit/filterShare) {
			end = bytes.Clone(key)
			return store.ErrStop
		}
		scanned += len(key) + len(head)
		r.cache.addRow(r.hash(xxhash.Sum64(key)))
		return nil
	})
	if r.epoch != r.cache.epoch {
		r.pause = 4 * keysPerWord * len(r.cache.filter) // the table may be too large for the filter
	}
	r.scannedTo = end
	return err
}

func (r *records) set(b *store.Batch, key, value []byte) {
	b.Set(key, value)
	r.keep(key, bytes.Clone(value))
}

func (r *records) delete(b *store.Batch, key []byte) {
	b.Delete(key)
	r.keep(key, nil)
}

func (r *records) deleteRange(b *store.Batch, lo, hi []byte) {
	b.DeleteRange(lo, hi)
	r.forget()
	r.space = 0
}

// committed moves the records of the batch into the cache.
func (r *records) committed() {
	if r.cache != nil {
		r.fillCache()
	}
	r.forget()
}

func (r *records) fillCache() {
	if r.space == 0 {
		r.cache.spaces++
		r.space = r.cache.spaces
		r.scannedTo = nil
	}
	for _, u := range r.used {
		hash := r.hash(xxhash.Sum64String(u.key))
		if u.value != nil || !defects.On(r.defect == CacheMissesDelete) {
			r.cache.put(hash, u.key, u.value)
		}
		if u.value != nil && u.key[store.GroupPrefix] == SubRow && !defects.On(r.defect == FilterMissesPut) {
			r.cache.addRow(hash)
		}
	}
}
