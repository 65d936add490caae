package load

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/inflight"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// noteEvery is the least time between two notes of progress.
const noteEvery = 5 * time.Second

// PrefixDelete lists the keys of a prefix, and deletes them in batches.
type PrefixDelete struct {
	Client        *client.Client
	Table, Prefix string
	Notes         phrase.Notes
	Progress      phrase.Progress
	// NotesProgress asks for a note now and then, for a log in which Progress shows little.
	NotesProgress bool

	parts   splitter
	window  *inflight.Window
	deleted int64
	warned  bool
	noted   time.Time // of the last note of progress
}

// Run returns the number of deleted rows. several tells that one request is known not to suffice.
func (p *PrefixDelete) Run(ctx context.Context, several bool) (int64, error) {
	if several {
		p.warn()
	}
	p.window = inflight.NewWindow()
	defer p.Progress.End()
	err := p.deleteAll(ctx)
	if err != nil && p.warned {
		err = fmt.Errorf("at least %s deleted, and the same command goes on from there: %w", plural.Count(p.deleted, "row"), err)
		if api.CodeOf(err) == api.CodeOutcomeUnknown {
			err = fault.WithHint(err, "run the same command again")
		}
	}
	return p.deleted, err
}

func (p *PrefixDelete) warn() {
	if !p.warned {
		p.Notes.Notef("the rows do not fit into one request, so this delete is not atomic; if it is interrupted, repeat it")
	}
	p.warned = true
}

func (p *PrefixDelete) deleteAll(ctx context.Context) error {
	var batch []api.Change
	size := 0
	for row, err := range p.Client.Rows(ctx, p.Table, client.ScanOptions{Prefix: p.Prefix, KeysOnly: true}) {
		if err != nil {
			return err
		}
		if len(batch) == api.MaxChanges || size >= batchBytes {
			p.warn()
			if err = p.send(ctx, batch); err != nil {
				return err
			}
			batch = batch[:0]
			size = 0
		}
		batch = append(batch, api.Change{Key: row.Key, Delete: true})
		size += len(row.Key)
	}
	return p.send(ctx, batch)
}

// send deletes some rows. Once the delete is known not to be atomic, it keeps each request small on slow links, so that
// the writes of applications do not wait behind it.
func (p *PrefixDelete) send(ctx context.Context, remaining []api.Change) error {
	if !p.warned {
		return p.sendBatch(ctx, remaining)
	}

	for len(remaining) > 0 {
		count, size := inflight.NextBatch(p.window, remaining, func(change *api.Change) int { return len(change.Key) })
		batch := remaining[:count]
		remaining = remaining[count:]

		if err := p.window.Send(ctx, size, func() error { return p.sendBatch(ctx, batch) }); err != nil {
			return err
		}
	}
	return nil
}

func (p *PrefixDelete) sendBatch(ctx context.Context, batch []api.Change) error {
	return p.parts.send(len(batch), func(from, to int) error {
		if _, err := p.Client.Batch(ctx, p.Table, batch[from:to], client.BatchOptions{}); err != nil {
			return err
		}
		p.deleted += int64(to - from)
		p.Progress.Show(p.Table, p.deleted)
		if p.warned && p.NotesProgress && time.Since(p.noted) >= noteEvery {
			p.noted = time.Now()
			p.Notes.Notef("%s deleted so far", plural.Count(p.deleted, "row"))
		}
		return nil
	})
}
