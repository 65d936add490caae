package load

import (
	"testing"

	"tidal/node/api"
)

func TestSplitterSendsEachChangeOnceAndEndsAtOneThatNeverFits(t *testing.T) {
	const fit, never = 7, 90
	var s splitter
	sent := 0
	err := s.send(100, func(from, to int) error {
		if from != sent {
			t.Fatalf("a part begins at %d, after %d changes", from, sent)
		}
		if to-from > fit || to > never {
			return &api.Error{Code: api.CodeTooLarge}
		}
		sent = to
		return nil
	})
	if sent != never || api.CodeOf(err) != api.CodeTooLarge {
		t.Errorf("%d changes were sent: %v", sent, err)
	}
}
