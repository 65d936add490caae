package mvcc

import (
	"bytes"

	"tidal/node/internal/format/wire"
)

const (
	indexBytes  = 32 // that a generation's map takes for one record
	filterShare = 4  // the filter takes this part of a cache
	keysPerWord = 6  // of a full filter, which takes about 2 % of absent keys for present
)

// Cache holds the heads and leases that the writers of a node have used last, and a Bloom filter of the rows that exist.
// It has only what is committed. It belongs to the raft loop, and has no pointers for the garbage collector to follow.
type Cache struct {
	// Verify makes a writer compare each of its reads with the database.
	Verify bool

	limit      int    // bytes
	spaces     uint64 // key spaces given to writers so far
	young, old generation

	filter   []uint64
	filtered int    // keys in the filter
	epoch    uint64 // rises when the filter is emptied
}

// generation is a log of records. A full young generation replaces the old generation.
type generation struct {
	offsets map[uint64]int // of the last record with a hash
	log     []byte
}

// NewCache returns a cache that grows to so many bytes.
func NewCache(limit int) *Cache { return &Cache{limit: limit} }

// get returns the value of a key, which is nil if the key is known to be absent.
func (c *Cache) get(hash uint64, key []byte) (value []byte, known bool) {
	for _, g := range [...]*generation{&c.young, &c.old} {
		offset, found := g.offsets[hash]
		if !found {
			continue
		}
		r := wire.NewReader(g.log[offset:])
		// Another key with this hash may have displaced a newer value than the old generation has.
		known = bytes.Equal(r.Bytes("key", len(g.log)), key)
		value = r.Bytes("value", len(g.log))
		if len(value) == 0 {
			return nil, known
		}
		return value, known
	}
	return nil, false
}

func (c *Cache) put(hash uint64, key string, value []byte) {
	g := &c.young
	size := (c.limit - c.limit/filterShare) / 2
	if g.offsets == nil || len(g.log)+len(key)+len(value)+(len(g.offsets)+1)*indexBytes > size {
		c.old = c.young
		c.young = generation{offsets: map[uint64]int{}, log: make([]byte, 0, size)}
	}
	g.offsets[hash] = len(g.log)
	g.log = wire.AppendString(g.log, key)
	g.log = wire.AppendBytes(g.log, value)
}

// bitsOf returns the word of the filter that has a hash, and the hash's bits in it.
func (c *Cache) bitsOf(hash uint64) (word *uint64, bits uint64) {
	if c.filter == nil {
		c.filter = make([]uint64, c.limit/filterShare/8)
	}
	for shift := 0; shift < 24; shift += 6 {
		bits |= 1 << (hash >> shift % 64)
	}
	return &c.filter[hash>>32%uint64(len(c.filter))], bits
}

func (c *Cache) mayExist(hash uint64) bool {
	word, bits := c.bitsOf(hash)
	return *word&bits == bits
}

// addRow adds a row to the filter. Deleted rows stay in the filter until it is full, and is emptied.
func (c *Cache) addRow(hash uint64) {
	word, bits := c.bitsOf(hash)
	if *word&bits == bits {
		return
	}
	*word |= bits
	c.filtered++
	if c.filtered > keysPerWord*len(c.filter) {
		clear(c.filter)
		c.filtered = 0
		c.epoch++
	}
}
