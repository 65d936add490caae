package cluster

import (
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// rollContact holds the last contact with a roll's lock holder, on the meta leader's monotonic clock
// and in memory only.
type rollContact struct {
	mu    sync.Mutex
	epoch uint64
	at    time.Time
}

// renew records contact with the holder of an epoch.
func (h *rollContact) renew(epoch uint64, now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if epoch >= h.epoch {
		h.epoch = epoch
		h.at = now
	}
}

// silence returns the time since the last contact with the holder of an epoch. For an unknown epoch
// it starts counting now.
func (h *rollContact) silence(epoch uint64, now time.Time) time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.epoch != epoch || h.at.IsZero() {
		h.epoch = epoch
		h.at = now
	}
	return now.Sub(h.at)
}

// reset treats the lock as just renewed, since a new leader knows no contact times.
func (h *rollContact) reset(now time.Time) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.at = now
}

// mayTake returns an error if a roll's holder is still active. It runs on the metadata leader.
func (md *Metadata) mayTake(cmd *wire.RollCommand) error {
	r, ok := md.View().Roll(cmd.Roll)
	if !ok || r.Status != api.RollRunning || cmd.Force {
		return nil // the state machine handles these cases
	}
	if silent := md.rolls.silence(r.Epoch, time.Now()); silent < api.RollSilence {
		return &api.Error{
			Code: api.CodeRollLocked,
			Message: fmt.Sprintf("roll %d is held by %s, who was heard %s ago; it may be taken over after %s of silence",
				r.ID, r.By, silent.Round(100*time.Millisecond), api.RollSilence),
			Hint: "wait for it: tidal roll watch; or ask it to stop: tidal roll pause",
		}
	}
	return nil
}
