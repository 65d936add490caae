package history

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/node/api"
)

// writes holds the possible puts and deletes of a transaction's branch.
type writes struct {
	puts    map[string]bool
	deletes []Span
}

// written returns the writes of a branch, or an error if one run of it could write a key twice. The rules are etcd's,
// because clients depend on what it accepts: deletes may overlap each other, a delete without an upper bound
// conflicts with nothing, and a nested delete conflicts only with the puts of its parent and of later nested
// transactions.
func written(ops []Op) (writes, error) {
	all := writes{puts: map[string]bool{}}
	var own []string
	for _, op := range ops {
		switch {
		case op.Put != nil:
			own = append(own, op.Put.Key)
		case op.Delete != nil && op.Delete.Span.To != "":
			all.deletes = append(all.deletes, op.Delete.Span)
		}
	}
	for _, op := range ops {
		if op.Txn == nil {
			continue
		}
		nested, err := op.Txn.written()
		if err != nil {
			return all, err
		}
		if err = all.put(slices.Collect(maps.Keys(nested.puts))); err != nil {
			return all, err
		}
		all.deletes = append(all.deletes, nested.deletes...)
	}
	return all, all.put(own)
}

// written returns the writes of both branches, which exclude each other.
func (t *Txn) written() (writes, error) {
	then, err := written(t.Then)
	if err != nil {
		return then, err
	}
	other, err := written(t.Else)
	maps.Copy(then.puts, other.puts)
	then.deletes = append(then.deletes, other.deletes...)
	return then, err
}

// put adds the keys of puts. Sorting them keeps the check from growing with puts times deletes.
func (w *writes) put(keys []string) error {
	slices.Sort(keys)
	for _, span := range w.deletes {
		if i, _ := slices.BinarySearch(keys, span.From); i < len(keys) && span.Contains(keys[i]) {
			return duplicate(keys[i])
		}
	}
	for _, key := range keys {
		if w.puts[key] {
			return duplicate(key)
		}
		w.puts[key] = true
	}
	return nil
}

func duplicate(key string) error {
	const shown = 100
	return refuse(api.CodeBadRequest, ErrDuplicateKey, fmt.Sprintf(" in one transaction: %q", strings.ToValidUTF8(key[:min(len(key), shown)], "?")))
}
