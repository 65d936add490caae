package machine

import (
	"context"
	_ "embed" // for the script
	"strconv"
	"time"
)

//go:embed promotion.sh
var promotionScript string

// SuspendPromotion stops the process of a PostgreSQL that replays its log, and which alone can end its recovery. That process
// goes on by itself once the server shuts down, and after limit at the latest, so a killed roll leaves nothing behind.
func (m Machine) SuspendPromotion(ctx context.Context, startupPID int, limit time.Duration) error {
	limitInSeconds := strconv.Itoa(int(limit.Seconds()))
	_, _, err := m.askScriptWithin(ctx, quickScriptLimit, promotionScript, "suspend", strconv.Itoa(startupPID), limitInSeconds)
	return err
}

// ContinuePromotion ends SuspendPromotion early.
func (m Machine) ContinuePromotion(ctx context.Context, startupPID int) error {
	_, _, err := m.askScriptWithin(ctx, quickScriptLimit, promotionScript, "continue", strconv.Itoa(startupPID))
	return err
}
