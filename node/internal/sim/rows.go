package sim

import (
	"bytes"
	"maps"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
)

// recordEffect records the row changes of a successful write.
func (h *checker) recordEffect(group, index uint64, c *wire.Command) {
	t := h.tables[group]
	rows := map[string]api.Change{}
	each := wire.ReadChanges(c.Value)
	switch c.Op { //nolint:exhaustive // no other writes
	case api.OpPut, api.OpDelete:
		rows[c.Key] = api.Change{Value: c.Value, Delete: c.Op == api.OpDelete}
	case api.OpBatch:
		for each.Next() { // the last change of a row wins
			rows[string(each.Key)] = api.Change{Value: each.Value, Delete: each.Delete}
		}
		if err := each.Err(); err != nil {
			h.violation("group %d: entry %d: %v", group, index, err)
		}
	}
	t.entries[index-1].rows = rows
	for key := range rows {
		t.writes[key] = append(t.writes[key], index)
	}
}

// version returns a row's version as of an index, or 0 if the row does not exist then.
func (t *tableLog) version(key string, index uint64) uint64 {
	behind, _ := slices.BinarySearch(t.writes[key], index+1)
	if behind == 0 {
		return 0
	}
	v := t.writes[key][behind-1]
	if t.entries[v-1].rows[key].Delete {
		return 0
	}
	return v
}

// firstMatch returns the first index from floor on at which all the rows had these versions.
func (t *tableLog) firstMatch(floor uint64, keys []string, rows map[string]table.Row) (uint64, bool) {
	for index := floor; index <= uint64(len(t.entries)); index++ {
		if !slices.ContainsFunc(keys, func(key string) bool { return t.version(key, index) != rows[key].Version }) {
			return index, true
		}
	}
	return 0, false
}

// recordRead checks that a read of several rows was atomic and linearizable. floor is the result of newest
// when the read began.
func (h *checker) recordRead(group, floor uint64, keys []string, rows map[string]table.Row) {
	t := h.tables[group]
	for _, key := range keys {
		h.checkRow(group, key, rows[key])
	}
	index, ok := t.firstMatch(floor, keys, rows)
	if !ok {
		h.violation("group %d: a read of %q gave versions %v, which are those of no one entry from %d on, which was there before it began",
			group, keys, versions(keys, rows), floor)
		return
	}
	t.newest = max(t.newest, index)
	for _, key := range keys {
		t.floors[key] = max(t.floors[key], rows[key].Version)
	}
}

func versions(keys []string, rows map[string]table.Row) []uint64 {
	list := make([]uint64, len(keys))
	for i, key := range keys {
		list[i] = rows[key].Version
	}
	return list
}

// checkRow compares a row with the entry that its version names.
func (h *checker) checkRow(group uint64, key string, row table.Row) {
	t := h.tables[group]
	if row.Version == 0 {
		return
	}
	if row.Version <= uint64(len(t.entries)) {
		c, ok := t.entries[row.Version-1].rows[key]
		if ok && !c.Delete && bytes.Equal(c.Value, row.Value) {
			return
		}
	}
	h.violation("group %d: row %q is %q at version %d, which is not what that entry wrote", group, key, row.Value, row.Version)
}

// checkRows checks that a replica's stored rows are exactly those at its applied index.
func (h *checker) checkRows(at replicaOf, applied uint64, rows map[string]table.Row) {
	t := h.tables[at.group]
	for _, key := range slices.Sorted(maps.Keys(rows)) {
		h.checkRow(at.group, key, rows[key])
	}
	for _, key := range slices.Sorted(maps.Keys(t.writes)) {
		if v, want := rows[key].Version, t.version(key, applied); v != want {
			h.violation("group %d: at entry %d replica %d has version %d of row %q, the last write to it gave version %d",
				at.group, applied, at.replica, v, key, want)
		}
	}
}

// rows returns all rows of a table as they are on this node.
func (n *node) rows(group uint64) (map[string]table.Row, error) {
	rows := map[string]table.Row{}
	lo := store.GroupKey(group, table.SubRow)
	err := n.db.Scan(lo, store.GroupEnd(group, table.SubRow), func(k, _ []byte) error {
		key := string(k[len(lo):])
		var err error
		rows[key], _, err = table.Get(n.db, api.TableID(group), key)
		return err
	})
	return rows, err
}
