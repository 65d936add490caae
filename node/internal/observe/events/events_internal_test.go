package events

import (
	"log/slog"
	"testing"

	"tidal/node/api"
)

// A subscriber that is too far behind gets a gap event, and then all retained events.
func TestLaggingSubscriberGetsGapEvent(t *testing.T) {
	e := New(api.Incarnation{Node: "a", Start: 3, Suffix: 9}, slog.New(slog.DiscardHandler), func(api.EventKind) {})
	list, last, more, err := e.After("")
	if err != nil || len(list) != 0 || last != "a.3.00000009/0" {
		t.Fatal(list, last, err)
	}
	for range eventsKept + 10 {
		e.Emit(api.Event{Kind: api.EventPhase})
	}
	<-more
	list, now, _, err := e.After(last)
	if err != nil || len(list) != eventsKept+1 || list[0].Kind != api.EventGap || list[0].Count != 10 || list[0].ID != "a.3.00000009/10" || list[1].ID != "a.3.00000009/11" {
		t.Errorf("%d events, %+v, %v", len(list), list[0], err)
	}
	if again, _, _, err := e.After(list[0].ID); err != nil || len(again) != eventsKept {
		t.Errorf("after the gap: %d, %v", len(again), err)
	}
	if rest, _, _, err := e.After(now); err != nil || len(rest) != 0 {
		t.Errorf("after the last: %v, %v", rest, err)
	}
	for _, of := range []string{"a.2.00000009/5", "b.3.00000009/2000", ""} {
		if all, _, _, err := e.After(of); err != nil || len(all) != eventsKept {
			t.Errorf("after %q, of another incarnation: %d events, %v", of, len(all), err)
		}
	}
	if _, _, _, err := e.After("nonsense"); api.CodeOf(err) != api.CodeBadRequest {
		t.Error(err)
	}
	if far, _, _, err := e.After("a.3.00000009/999999"); err != nil || len(far) != 0 {
		t.Errorf("after one that is yet to come: %d, %v", len(far), err)
	}
}
