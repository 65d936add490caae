package recipe

import (
	"context"
	"crypto/rand"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// Row is a journal in a row of a tidal cluster, shared by operators on all machines. Each
// change is a compare-and-swap. The holder rewrites the row every few seconds, and counts as
// dead after api.RollSilence without a write.
type Row struct {
	Client *client.Client
	Table  string
	Key    string

	// pollInterval is the interval at which the row is read to see the operator's heartbeat. 0
	// means every second.
	pollInterval time.Duration
	// maxSilence is the time without a heartbeat after which the operator counts as dead. 0 means
	// api.RollSilence.
	maxSilence time.Duration
	ownEpoch   uint64 // epoch that this process holds

	seen struct {
		sync.Mutex
		write string    // the last value of history.Write that Roll has seen
		since time.Time // time at which Roll first saw that write
	}
}

// String names the journal.
func (r *Row) String() string { return "row " + r.Key + " of table " + r.Table }

// Close closes the client's connections.
func (r *Row) Close() { r.Client.Close() }

func (r *Row) read(ctx context.Context) (*history, client.WriteOptions, error) {
	row, err := r.Client.Get(ctx, r.Table, r.Key, client.ReadOptions{})
	o := client.WriteOptions{IfMatch: []api.Version{row.Version}}
	if api.CodeOf(err) == api.CodeRowNotFound {
		row.Value = nil
		o = client.WriteOptions{IfAbsent: true}
		err = nil
	}
	if err != nil {
		return nil, o, fmt.Errorf("read the journal: %w", err)
	}
	b, err := readHistory(row.Value)
	if err != nil {
		return nil, o, fmt.Errorf("read the journal, %s: %w", r, err)
	}
	return b, o, nil
}

// Rolls lists the last rolls, the newest first.
func (r *Row) Rolls(ctx context.Context) ([]api.Roll, error) {
	b, _, err := r.read(ctx)
	if err != nil {
		return nil, err
	}
	return b.list(), nil
}

// Roll returns the roll with that id, or the newest roll if id is 0.
func (r *Row) Roll(ctx context.Context, id uint64) (api.Roll, error) {
	b, _, err := r.read(ctx)
	if err != nil {
		return api.Roll{}, err
	}
	x, err := b.roll(id)
	if err != nil {
		return api.Roll{}, err
	}
	if x.Status == api.RollRunning {
		x.Silent = r.silence(b)
	}
	return *x, nil
}

// silence returns the time since the journal was last seen to change, in milliseconds, which tells
// how long the roll's operator has been silent. Clocks differ between machines, so it counts only
// time that this process has observed, and returns nil on the first call.
func (r *Row) silence(b *history) *int64 {
	r.seen.Lock()
	defer r.seen.Unlock()
	first := r.seen.since.IsZero()
	if b.Write != r.seen.write {
		r.seen.write = b.Write
		r.seen.since = time.Now()
	}
	if first {
		return nil
	}
	ms := time.Since(r.seen.since).Milliseconds()
	return &ms
}

// ChangeRoll implements roll.Journal. The change is durable on a quorum before it returns.
func (r *Row) ChangeRoll(ctx context.Context, a api.RollAction, id uint64, c api.RollChange) (api.Roll, error) {
	for {
		b, o, err := r.read(ctx)
		if err != nil {
			return api.Roll{}, err
		}
		x, err := b.change(time.Now().UTC(), a, id, &c, func() (bool, string) { return r.alive(ctx, b) })
		if err != nil {
			return x, err
		}
		switch err = r.write(ctx, b, o); {
		case api.CodeOf(err) == api.CodePreconditionFailed && ctx.Err() == nil:
			continue // a concurrent change won
		case err != nil:
			return x, fmt.Errorf("write the journal: %w", err)
		}
		if a == api.RollStart || a == api.RollTake {
			r.ownEpoch = x.Epoch
		}
		return x, nil
	}
}

// write stores the journal if the row still has the version that was read.
func (r *Row) write(ctx context.Context, b *history, o client.WriteOptions) error {
	b.Write = rand.Text()
	text, err := b.text()
	for err == nil && len(text) > api.MaxValue && len(b.Rolls) > 1 {
		b.Rolls = b.Rolls[1:] // Drop the oldest roll, so that the journal fits into a row.
		text, err = b.text()
	}
	if err != nil {
		return err
	}
	if _, err = r.Client.Put(ctx, r.Table, r.Key, text, o); err != nil && r.wrote(ctx, b.Write) {
		return nil
	}
	return err
}

// wrote reports whether a write that returned an error has taken effect anyway. The parameter write
// is the value that it gave to history.Write.
func (r *Row) wrote(ctx context.Context, write string) bool {
	now, _, err := r.read(ctx)
	return err == nil && now.Write == write
}

// alive reports whether the operator who holds the roll is still running. It polls the row until
// the row changes or the limit of silence has passed. If it cannot tell, it counts the operator as
// alive. The second result explains the verdict.
func (r *Row) alive(ctx context.Context, was *history) (alive bool, who string) {
	interval := r.pollInterval
	maxSilence := r.maxSilence
	if interval == 0 {
		interval = time.Second
	}
	if maxSilence == 0 {
		maxSilence = api.RollSilence
	}

	// A roll with this process's own epoch has no other operator whose heartbeat could be awaited.
	if last := was.last(); last != nil && last.Epoch == r.ownEpoch {
		return false, "this process"
	}

	t := time.NewTicker(interval)
	defer t.Stop()
	for began := time.Now(); time.Since(began) < maxSilence; {
		select {
		case <-t.C:
		case <-ctx.Done():
			return true, "the wait for its heartbeat was interrupted"
		}
		now, _, err := r.read(ctx)
		if err != nil {
			return true, "its state is unknown: " + err.Error()
		}
		if now.Write != was.Write {
			return true, "it still writes the journal"
		}
	}
	return false, fmt.Sprintf("it was silent for %s", maxSilence)
}
