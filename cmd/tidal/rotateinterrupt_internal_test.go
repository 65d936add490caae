//go:build unix

package main

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/contexts"
)

func TestInterruptedRotationSaysHowToContinue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t)
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		time.AfterFunc(20*time.Second, interrupt)

		var out strings.Builder
		err := s.app(&out).runLine(ctx, []string{"tidal", "certs", "rotate", "--soak", "1h"})
		if !strings.Contains(contexts.HintOf(err), "run the same command again") {
			t.Errorf("the error %v has the hint %q", err, contexts.HintOf(err))
		}
		if strings.Contains(out.String(), "context canceled") {
			t.Errorf("the interrupt is printed as an obstacle:\n%s", &out)
		}
	})
}
