package harness

import (
	"context"
	"fmt"
	"time"

	"tidal/node/kit/sleep"
)

// Poll calls try, with a pause between the calls, until it succeeds. After patience or the end of ctx it returns the
// last error.
func Poll(ctx context.Context, patience, pause time.Duration, try func() error) error {
	deadline := time.Now().Add(patience)
	for {
		err := try()
		if err == nil {
			return nil
		}
		if time.Now().After(deadline) || !sleep.For(ctx, pause) {
			return fmt.Errorf("not within %v: %w", patience, err)
		}
	}
}
