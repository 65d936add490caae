package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

const (
	progressInterval = 5 * time.Second
	dropTimeout      = 30 * time.Second // for dropping the tables at the end
)

// Plan is the load of a run.
type Plan struct {
	Writers  int     `json:"writers"`
	Readers  int     `json:"readers"`
	Mixed    int     `json:"clients"` // clients that both write and read
	Reads    float64 `json:"reads_percent"`
	Tables   int     `json:"tables"`
	Replicas int     `json:"replicas,omitempty"` // 0: the default
	Keys     int     `json:"keys"`
	Size     int     `json:"size"`
	Rate     float64 `json:"rate,omitempty"` // 0: a closed loop
	Local    bool    `json:"local_reads"`
	Native   bool    `json:"native"`           // over streams
	Direct   bool    `json:"direct,omitempty"` // to the owners
	Verify   bool    `json:"verify,omitempty"`

	Length time.Duration `json:"-"`
	Warmup time.Duration `json:"-"`
}

// Workers returns the total number of clients.
func (p *Plan) Workers() int { return p.Writers + p.Readers + p.Mixed }

// reads reports whether any request is a read.
func (p *Plan) reads() bool { return p.Readers > 0 || (p.Mixed > 0 && p.Reads > 0) }

// Run creates tables, measures a plan on them, and drops them. loaded sends the measured requests, and control all others.
// The result also counts after an error, unless its Seconds are 0, which means that the measurement never started.
func Run(ctx context.Context, plan Plan, control, loaded *client.Client, notes phrase.Notes) (Result, error) {
	b := newRun(plan, loaded)
	b.notes = notes

	err := b.createTables(ctx, control)
	if err == nil {
		err = b.measure(ctx)
	}
	if plan.Verify && b.out.Seconds > 0 {
		// The only error of a measurement is an interrupt, which here just ends the writes.
		notes.Notef("reading the rows back")
		b.out.Verified, err = b.readBack(context.WithoutCancel(ctx), control)
	}
	return b.out, errors.Join(err, b.dropTables(ctx, control))
}

// createTables creates the tables. They have no history, which would fill the disks with overwritten rows.
func (b *run) createTables(ctx context.Context, cl *client.Client) error {
	name := "bench-" + strings.ToLower(rand.Text()[:6])
	b.notes.Notef("making %s, %s-0 and so on; they are dropped at the end", plural.Count(b.plan.Tables, "table"), name)
	for i := range b.plan.Tables {
		// Recorded first, so that a table is also dropped if its creation had an unknown outcome.
		b.tables = append(b.tables, fmt.Sprintf("%s-%d", name, i))
		if _, _, err := cl.PutTable(ctx, b.tables[i], api.TableSettings{Replicas: b.plan.Replicas, NoHistory: true}); err != nil {
			if i == 0 && errors.Is(err, client.ErrUnreachable) {
				b.tables = nil // no node received the request
				return err
			}
			return fmt.Errorf("create table %s: %w", b.tables[i], err)
		}
	}
	return nil
}

// measure writes the rows that are to be read, warms up, and measures.
func (b *run) measure(ctx context.Context) error {
	if b.plan.reads() {
		b.notes.Notef("writing %s to read", plural.Count(b.plan.Keys, "row"))
		if err := b.fill(ctx); err != nil {
			return err
		}
	}
	if b.plan.Warmup > 0 {
		b.notes.Notef("warming up for %s", b.plan.Warmup)
		err := b.load(ctx, b.plan.Warmup, func(time.Duration) {})
		b.reset()
		if err != nil {
			return err
		}
	}
	b.notes.Notef("measuring for %s", b.plan.Length)
	return b.load(ctx, b.plan.Length, func(since time.Duration) {
		w := b.write.totals()
		r := b.read.totals()
		b.notes.Notef("%5.0f s  %8.0f requests/s  %d not done", since.Seconds(), float64(w.done+r.done)/since.Seconds(), w.failed+r.failed)
	})
}

// dropTables drops the tables, also when ctx has ended.
func (b *run) dropTables(ctx context.Context, cl *client.Client) error {
	if ctx.Err() != nil {
		b.notes.Notef("dropping the tables; a second Ctrl-C leaves them")
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), dropTimeout)
	defer cancel()
	var all error
	for _, name := range b.tables {
		err := cl.DropTable(ctx, name)
		if err != nil && api.CodeOf(err) != api.CodeTableNotFound {
			all = errors.Join(all, fault.WithHint(fmt.Errorf("drop table %s: %w", name, err), "tidal tables remove "+name+" --yes"))
		}
	}
	return all
}
