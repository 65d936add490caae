package table_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/table"
)

// recordChanges returns the list to which the machine's reports are added.
func (r *replica) recordChanges() *[]string {
	var got []string
	r.m.OnChange(func(c table.Change) {
		if c.Delete {
			got = append(got, fmt.Sprintf("-%s@%d", c.Key, c.Version))
		} else {
			got = append(got, fmt.Sprintf("%s=%s@%d", c.Key, c.Value, c.Version))
		}
	})
	return &got
}

func TestMachineReportsOnlyAppliedChanges(t *testing.T) {
	r := newReplica(t)
	got := r.recordChanges()
	for _, line := range []string{"put a 1 id=x", "put a 1 id=x", "put a 2 if-absent", "batch b=3,-a,b=4", "delete b"} {
		r.apply(parse(t, line))
	}
	if want := []string{"a=1@1", "b=3@4", "-a@4", "b=4@4", "-b@5"}; !slices.Equal(*got, want) {
		t.Errorf("got %v, want %v", *got, want)
	}
}

func TestUnknownOperationIsAnErrorAndChangesNothing(t *testing.T) {
	r := newReplica(t)
	b := r.db.NewBatch()
	defer func() { r.check(b.Close()) }()
	if err := r.m.Execute(b, &wire.Command{Op: api.Op(100), Key: "a"}); !errors.Is(err, wire.ErrNewer) || !b.Empty() {
		t.Errorf("got %v; the batch is empty: %t", err, b.Empty())
	}
}
