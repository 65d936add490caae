package kv_test

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
)

func TestLargeBodyWaitsInItsClientWhileItsTableHasManyOthers(t *testing.T) {
	budget := kv.NewBudget(256 << 20)
	read, next := budget.For("busy"), budget.For("busy")
	if err := read.ReserveWhole(12 << 20); err != nil {
		t.Fatal(err)
	}
	if err := next.ReserveWhole(kv.LargeBody); api.CodeOf(err) != api.CodeTooMany {
		t.Errorf("a large body: %v", err)
	}
	if err := next.ReserveWhole(kv.LargeBody - 1); err != nil {
		t.Errorf("a smaller body: %v", err)
	}
	read.Release()
	if err := next.ReserveWhole(kv.LargeBody); err != nil {
		t.Errorf("a large body after the others: %v", err)
	}
}
