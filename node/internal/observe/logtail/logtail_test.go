package logtail_test

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"tidal/node/internal/observe/logtail"
)

func TestTailHidesTheKeysOfRows(t *testing.T) {
	tail := logtail.New()
	log := slog.New(tail.Handler())
	log.Error("a request failed", "error", fmt.Errorf("row %q is damaged", `a"private`))
	if text := tail.Text(); strings.Contains(text, "private") || !strings.Contains(text, "is damaged") {
		t.Error(text)
	}
}

func TestTailKeepsOnlyTheEnd(t *testing.T) {
	for _, lineBytes := range []int{10, 100 << 10} {
		tail, lines := logtail.New(), min(5000, 10<<20/lineBytes)
		log := slog.New(tail.Handler())
		for i := range lines {
			log.Info("long", "text", strings.Repeat("x", lineBytes), "line", i+1)
		}
		text := tail.Text()
		if len(text) > 2<<20 || strings.Count(text, "\n") > 2000 || !strings.HasSuffix(text, fmt.Sprintf("line=%d\n", lines)) {
			t.Errorf("of lines with %d bytes it keeps %d, with %d bytes", lineBytes, strings.Count(text, "\n"), len(text))
		}
	}
}
