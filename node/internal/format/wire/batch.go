package wire

import (
	"fmt"
	"slices"

	"tidal/node/api"
)

// Operations in a batch. The numbers are stored in logs: append only.
const (
	changeDelete = 0
	changePut    = 1
	// changeIf is added to either if a version follows. It needs feature level 3.
	changeIf = 2
)

// minChange is the smallest encoded change: an operation and an empty key. changeBytes is a
// change's approximate size without key and value.
const (
	minChange   = 2
	changeBytes = 6
)

// AppendChanges appends the changes of a batch, in the format of AppendRequest and of the Value of
// an OpBatch command.
func AppendChanges(dst []byte, changes []api.Change) []byte {
	n := 4
	for i := range changes {
		n += changeBytes + len(changes[i].Key) + len(changes[i].Value)
	}
	dst = AppendUvarint(slices.Grow(dst, n), uint64(len(changes)))
	for i := range changes {
		c := &changes[i]
		conditional := c.IfVersion != api.Version{}
		dst = append(dst, byte(bit(!c.Delete, changePut)|bit(conditional, changeIf)))
		if conditional {
			dst = appendPosition(dst, c.IfVersion)
		}
		dst = AppendString(dst, c.Key)
		if !c.Delete {
			dst = AppendBytes(dst, c.Value)
		}
	}
	return dst
}

// Changes iterates over the output of AppendChanges without allocating. The exported fields hold
// the current change; the slices alias the input.
type Changes struct {
	Key       []byte
	Value     []byte
	Delete    bool
	IfVersion api.Version

	r    Reader
	left int
}

// ReadChanges returns a reader of a whole list of changes.
func ReadChanges(b []byte) Changes {
	c := Changes{r: Reader{b: b}}
	c.left = c.r.changes()
	return c
}

// changes reads the length of a list of changes.
func (r *Reader) changes() int {
	n := r.Count("changes", minChange)
	if n > api.MaxChanges {
		r.Fail("changes", fmt.Sprintf("%d of them, the limit is %d", n, api.MaxChanges))
		return 0
	}
	return n
}

// Len returns how many changes are left.
func (c *Changes) Len() int { return c.left }

// Next advances to the next change. It returns false at the end or on malformed input; see Err.
func (c *Changes) Next() bool {
	if c.left == 0 {
		_ = c.r.Done() // Err returns the result
		return false
	}
	c.left--
	kind := c.r.Byte("change")
	if kind > changePut|changeIf {
		c.r.Fail("change", fmt.Sprintf("unknown: %d", kind))
	}
	c.Delete = kind&^changeIf == changeDelete
	c.IfVersion = (api.Version{})
	if kind&changeIf != 0 {
		c.IfVersion = c.r.position("condition")
		if c.IfVersion == (api.Version{}) {
			c.r.Fail("condition", "the version is zero")
		}
	}
	c.Key = c.r.Bytes("key", api.MaxHistoryKey)
	c.Value = nil
	if !c.Delete {
		c.Value = c.r.Bytes("value", api.MaxValue)
	}
	return c.r.Err() == nil
}

// Err returns the decoding error, if any, after Next has returned false.
func (c *Changes) Err() error { return c.r.Err() }

// changeList reads a list of changes inside a larger message. Values alias the input.
func (r *Reader) changeList() []api.Change {
	c := Changes{r: *r}
	c.left = c.r.changes()
	var list []api.Change
	if c.left > 0 {
		list = make([]api.Change, 0, c.left)
	}
	for c.left > 0 && c.Next() {
		list = append(list, api.Change{Key: string(c.Key), Value: c.Value, Delete: c.Delete, IfVersion: c.IfVersion})
	}
	*r = c.r
	return list
}
