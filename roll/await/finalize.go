package await

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
)

// OpenRollHint names no command that ends the roll, because the right one depends on whether it has failed.
const OpenRollHint = "the open roll has to end first: `tidal status` shows how to go on if it stands still"

// EndOfTrials waits until no node is on trial. The end of a roll confirms the trials, so it waits
// as long as that roll runs, and fails at once if nobody is running it.
func EndOfTrials(ctx context.Context, notes phrase.Notes, cl *client.Client) error {
	onTrial := CheckNoTrial(ctx, cl)
	if onTrial == nil {
		return nil
	}
	for attempt := 0; ; attempt++ {
		last, err := cl.Roll(ctx, 0)
		if err != nil {
			return fmt.Errorf("find the roll: %w", err)
		}
		if !last.Status.Open() {
			return fault.WithHint(fault.WithCode(fault.Refused, NoTrial(ctx, cl)), "install the release that you want with `tidal roll --binary FILE`")
		}
		if _, abandoned := last.Alone(); abandoned || last.Status == api.RollPaused {
			err = fmt.Errorf("roll %d is not finished, and %w", last.ID, onTrial)
			return fault.WithHint(fault.WithCode(fault.Refused, err), OpenRollHint)
		}
		if attempt == 0 {
			notes.Notef("waiting for the end of roll %d, because %v", last.ID, onTrial)
		}
		if !sleep.For(ctx, time.Second) {
			return ctx.Err()
		}
	}
}
