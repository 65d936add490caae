package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/sleep"
)

// readTimeout limits a linearizable read of the metadata.
const readTimeout = 5 * time.Second

// Fresh is a read barrier: after it returns, View contains all changes committed before the call.
func (md *Metadata) Fresh(ctx context.Context) error {
	_, err := md.Read(ctx, 0)
	return err
}

// Read is like Fresh, and also renews the roll lock of a non-zero epoch. It returns the leader's response.
func (md *Metadata) Read(ctx context.Context, epoch uint64) (wire.MetaRead, error) {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	var read wire.MetaRead
	for {
		change := md.changed.Wait()
		var err error
		if read, err = md.readMeta(ctx, epoch); err == nil {
			break
		}
		if !sleep.OrWake(ctx, 100*time.Millisecond, change) {
			return read, md.unanswered("the meta group has no leader that a quorum confirms", err)
		}
	}
	for md.gauge.Applied.Load() < read.Index {
		if !sleep.OrWake(ctx, 10*time.Millisecond, md.changed.Wait()) {
			return read, &api.Error{
				Code: api.CodeNotReady, Message: fmt.Sprintf("node %s is behind the meta group: it has applied %d of %d", md.o.Node, md.gauge.Applied.Load(), read.Index),
			}
		}
	}
	return read, nil
}

// readMeta requests a read index, confirmed by a quorum, from the metadata leader.
func (md *Metadata) readMeta(ctx context.Context, epoch uint64) (wire.MetaRead, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	payload := wire.AppendUvarint(nil, epoch)
	var b []byte
	var err error
	switch leader := md.leader(); leader {
	case "":
		return wire.MetaRead{}, apierr.NotReady("the meta group has no leader")
	case md.o.Node:
		b, err = md.answerMetaRead(ctx, payload)
	default:
		b, err = md.o.Net.Call(ctx, leader, wire.MethodMetaRead, payload)
	}
	if err != nil {
		return wire.MetaRead{}, err
	}
	return wire.DecodeMetaRead(b)
}

// answerMetaRead answers readMeta as the meta group's leader.
func (md *Metadata) answerMetaRead(ctx context.Context, payload []byte) ([]byte, error) {
	r := wire.NewReader(payload)
	epoch := r.Uvarint("epoch")
	if err := r.Done(); err != nil {
		return nil, err
	}
	if !md.leads() {
		return nil, md.notMetaLeader()
	}
	if err := md.o.Host.ReadIndex(ctx, uint64(api.MetaGroup)); err != nil {
		return nil, apierr.NotReady("the meta group: %s", err.Error())
	}
	if epoch != 0 {
		md.rolls.renew(epoch, time.Now())
	}
	read := wire.MetaRead{Index: md.gauge.Applied.Load()}
	if last := md.View().LastRoll(); last != nil && last.Status == api.RollRunning {
		read.Epoch = last.Epoch
		read.Silent = md.rolls.silence(last.Epoch, time.Now())
	}
	return wire.AppendMetaRead(nil, read), nil
}

// Named returns the table with a name. It calls Fresh before reporting a table as missing, because
// this node may be new or behind. Error codes: table-not-found, and not-ready if Fresh fails.
func (md *Metadata) Named(ctx context.Context, name string) (*wire.Table, error) {
	if t, ok := md.View().TableNamed(name); ok {
		return t, nil
	}
	if err := md.Fresh(ctx); err != nil {
		return nil, err
	}
	if t, ok := md.View().TableNamed(name); ok {
		return t, nil
	}
	return nil, apierr.NoTable(name)
}

// TableID is like Named but returns only the id.
func (md *Metadata) TableID(ctx context.Context, name string) (api.TableID, error) {
	t, err := md.Named(ctx, name)
	if err != nil {
		return 0, err
	}
	return t.ID, nil
}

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
