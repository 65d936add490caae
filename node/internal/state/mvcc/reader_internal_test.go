package mvcc

import (
	"errors"
	"testing"

	"tidal/node/internal/format/history"
)

func TestAnswerOfTinyRowsIsLimitedByTheirNumber(t *testing.T) {
	t.Parallel()
	var r Reader
	if err := r.take(history.MaxAnswerRows, history.MaxAnswerRows); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	if err := r.take(1, 1); !errors.Is(err, refusalError(AnswerTooLarge)) {
		t.Errorf("beyond the limit: %v", err)
	}
}
