package kv

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// takeSlot returns a slot, and how long it has waited for it.
func takeSlot(t *testing.T, s *Service, table string, bytes int) (*Slot, time.Duration) {
	t.Helper()
	begun := time.Now()
	slot, err := s.AwaitSlot(t.Context(), table, bytes, time.Minute)
	if err != nil {
		t.Error(err)
	}
	return slot, time.Since(begun)
}

func TestLargeRequestsOfATableTakeTurnsInOrderAndSpareOtherTables(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{})
		first, _ := takeSlot(t, s, "busy", 2*slotBytes)
		var order []int
		var waiting sync.WaitGroup
		for i, bytes := range []int{slotBytes, LargeBody, slotBytes} {
			waiting.Go(func() {
				slot, _ := takeSlot(t, s, "busy", bytes)
				order = append(order, i)
				slot.Release()
			})
			synctest.Wait()
		}
		other, waited := takeSlot(t, s, "other", slotBytes)
		if waited > 0 || len(order) > 0 {
			t.Errorf("another table has waited %v, and %v have passed the first request", waited, order)
		}
		other.Release()
		first.Release()
		first.Release()
		waiting.Wait()
		if !slices.Equal(order, []int{0, 1, 2}) || len(s.slots.tables) > 0 {
			t.Errorf("the order is %v, and %d queues are left", order, len(s.slots.tables))
		}
	})
}

func TestSlotLapsesSoonerForASlowClientThanForSlowWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{})
		slow, _ := takeSlot(t, s, "t", slotBytes)
		working, waited := takeSlot(t, s, "t", slotBytes)
		if waited != time.Second {
			t.Errorf("the wait behind a body that does not arrive is %v", waited)
		}
		slow.Arrived()
		slow.Release()
		working.Arrived()
		last, waited := takeSlot(t, s, "t", LargeBody)
		if waited != 5*time.Second {
			t.Errorf("the wait behind a request that does not end is %v", waited)
		}
		last.Release()
	})
}

func TestWaitForASlotEndsWithARefusalOrWithItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{})
		held, _ := takeSlot(t, s, "t", slotBytes)
		if _, err := s.AwaitSlot(t.Context(), "t", LargeBody, time.Millisecond); api.CodeOf(err) != api.CodeTooMany {
			t.Errorf("after the wait: %v", err)
		}
		left, leave := context.WithCancel(t.Context())
		leave()
		if _, err := s.AwaitSlot(left, "t", LargeBody, time.Minute); !errors.Is(err, context.Canceled) {
			t.Errorf("after the client has left: %v", err)
		}
		held.Release()
		if len(s.slots.tables) > 0 {
			t.Error("the table's queue is left")
		}
	})
}
