package bench

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
	"tidal/node/kit/plural"
)

const (
	benchProgressInterval = 5 * time.Second
	benchDropTimeout      = 30 * time.Second // for dropping the tables at the end
	maxRate               = 1e9              // requests a second
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal bench`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:      "bench",
		Usage:     "measure a cluster's throughput, latency and failures under load",
		UsageText: "tidal bench [--clients N] [--reads PERCENT] [--rate N] [--duration DURATION] [--verify]",
		Description: "Creates its own tables and drops them at the end. Each client sends one request at a time, to the\n" +
			"context's nodes in turn. Failed requests are counted by reason, and never retried.\n" +
			"Without --rate, a client sends its next request as soon as it has an answer. With --rate, requests are\n" +
			"scheduled at fixed times, and the wait for a free client counts as latency.\n" +
			"Ctrl-C prints the results so far.\n\n" +
			"--verify tests a change such as a roll. Each request then writes a new row, and at the end all rows are\n" +
			"read back. The exit code is 1 if a write failed or an acknowledged row is lost, and otherwise 0, also\n" +
			"if Ctrl-C has ended the writes early. A refused connection counts as a failure, so a reboot fails this test.",
		Flags: append(console.ConnectFlags(), console.OutputFlag(),
			&cli.IntFlag{Name: "clients", Usage: "run `N` clients that both write and read", DefaultText: "64"},
			&cli.Float64Flag{Name: "reads", Usage: "`PERCENT` of the clients' requests that are reads", DefaultText: "0"},
			&cli.IntFlag{Name: "writers", Usage: "run `N` clients that only write, instead of --clients"},
			&cli.IntFlag{Name: "readers", Usage: "run `N` clients that only read, instead of --clients"},
			&cli.IntFlag{Name: "tables", Usage: "create `N` tables", Value: 6},
			&cli.IntFlag{Name: "replicas", Usage: "keep `N` replicas of each table", DefaultText: "3, or the number of nodes if that is less"},
			&cli.IntFlag{Name: "keys", Usage: "use `N` rows in total; each request picks one at random", Value: 10_000},
			&cli.StringFlag{Name: "size", Usage: "`SIZE` of a value, such as 128 or 4KiB", Value: "128"},
			&cli.Float64Flag{Name: "rate", Usage: "send `N` requests a second in total", DefaultText: "unlimited"},
			&cli.StringFlag{Name: "duration", Usage: "`DURATION` of the measurement", Value: "10s"},
			&cli.StringFlag{Name: "warmup", Usage: "`DURATION` of the load before the measurement", Value: "2s"},
			&cli.BoolFlag{Name: "direct", Usage: "send each HTTP request to its table's owner, instead of to the nodes in turn"},
			&cli.BoolFlag{Name: "native", Usage: "use one stream per node, routed to the owners, instead of one HTTP connection per client and node"},
			&cli.BoolFlag{Name: "verify", Usage: "fail unless every write succeeds and every acknowledged row can be read back"},
			console.ConsistencyFlag(),
		),
		Action: a.bench,
	}
}

// benchPlan is the load that the flags describe.
type benchPlan struct {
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

	length, warmup time.Duration
}

// workers returns the total number of clients.
func (p *benchPlan) workers() int { return p.Writers + p.Readers + p.Mixed }

// reads reports whether any request is a read.
func (p *benchPlan) reads() bool { return p.Readers > 0 || (p.Mixed > 0 && p.Reads > 0) }

// benchPlanOf reads the flags.
func benchPlanOf(c *cli.Context) (benchPlan, error) {
	p := benchPlan{
		Writers: c.Int("writers"), Readers: c.Int("readers"), Mixed: c.Int("clients"), Reads: c.Float64("reads"),
		Tables: c.Int("tables"), Replicas: c.Int("replicas"), Keys: c.Int("keys"), Rate: c.Float64("rate"), Native: c.Bool("native"),
		Direct: c.Bool("direct"), Verify: c.Bool("verify"),
	}
	roles := c.IsSet("writers") || c.IsSet("readers")
	if roles && (c.IsSet("clients") || c.IsSet("reads")) {
		return p, fault.WithHint(fault.Usagef("bench: --writers and --readers do not go with --clients and --reads"),
			"use --writers and --readers for separate clients, or --clients and --reads for mixed clients")
	}
	if !roles && !c.IsSet("clients") {
		p.Mixed = 64
	}
	for _, f := range []struct {
		name        string
		n           int
		least, most int
	}{
		{"clients", p.Mixed, 0, 10_000},
		{"writers", p.Writers, 0, 10_000},
		{"readers", p.Readers, 0, 10_000},
		{"tables", p.Tables, 1, 10_000},
		{"replicas", p.Replicas, 0, api.MaxReplicas},
		{"keys", p.Keys, 1, 1_000_000_000},
	} {
		if f.n < f.least || f.n > f.most {
			return p, fault.Usagef("bench: --%s is %d: want %d to %d", f.name, f.n, f.least, f.most)
		}
	}
	switch {
	case p.workers() == 0:
		return p, fault.Usagef("bench: no clients: there is nothing to do")
	case !within(p.Reads, 0, 100):
		return p, fault.Usagef("bench: --reads is %g: want a percentage", p.Reads)
	case !within(p.Rate, 0, maxRate) || (c.IsSet("rate") && p.Rate == 0):
		return p, fault.Usagef("bench: --rate is %g: want requests a second, up to %g", p.Rate, maxRate)
	}
	if err := p.parseTextFlags(c); err != nil {
		return p, err
	}
	err := p.fitToVerify(c)
	return p, err
}

// fitToVerify refuses the flags that have no meaning with --verify, and clears their defaults.
func (p *benchPlan) fitToVerify(c *cli.Context) error {
	if !p.Verify {
		return nil
	}
	for _, flag := range []string{"reads", "readers", "consistency", "keys", "warmup"} {
		if c.IsSet(flag) {
			return fault.WithHint(fault.Usagef("bench: --verify does not go with --%s", flag),
				"with --verify, every request writes a new row and is counted")
		}
	}
	p.Keys = 0
	p.warmup = 0
	return nil
}

// within reports whether least <= x <= most. It is false for NaN.
func within(x, least, most float64) bool { return x >= least && x <= most }

// parseTextFlags reads --size, --duration, --warmup and --consistency.
func (p *benchPlan) parseTextFlags(c *cli.Context) error {
	size, err := config.ParseSize(c.String("size"))
	if err != nil || size > api.MaxValue {
		return fault.WithHint(fault.Usagef("bench: --size is %q: want 0 to %d bytes", c.String("size"), api.MaxValue), "use a size such as 128 or 4KiB")
	}
	p.Size = int(size)
	for flag, to := range map[string]*time.Duration{"duration": &p.length, "warmup": &p.warmup} {
		if *to, err = duration.Parse(c.String(flag)); err != nil || *to < 0 || (flag == "duration" && *to == 0) {
			return console.BadDuration(c, flag, "a duration above 0; --warmup may be 0s")
		}
	}
	o, err := console.ReadOptions(c)
	p.Local = o.Local
	return err
}

func (a *app) bench(c *cli.Context) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	plan, err := benchPlanOf(c)
	if err != nil {
		return err
	}
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	control, err := t.Connect()
	if err != nil {
		return err
	}
	defer control.Close()
	a.Notef("cluster %s", t)
	load, err := t.ConnectWith(client.Options{Once: true, Conns: plan.workers(), Streams: plan.Native, Direct: plan.Direct})
	if err != nil {
		return err
	}
	defer load.Close()
	b := newBench(plan, load)
	b.out.Cluster = t.Name
	b.out.Endpoints = t.Endpoints
	err = a.benchTables(c.Context, control, b)
	if err == nil {
		err = a.benchRun(c.Context, b)
	}
	if plan.Verify && b.out.Seconds > 0 {
		// The only error of a measurement is an interrupt, which here just ends the writes.
		a.Notef("reading the rows back")
		b.out.Verified, err = b.readBack(context.WithoutCancel(c.Context), control)
	}
	err = errors.Join(err, a.benchClean(c.Context, control, b))
	if b.out.Seconds == 0 {
		return err // the measurement never started
	}
	if b.out.Unsent > 0 {
		a.Notef("%d requests were due and not sent: every client was busy; raise --clients", b.out.Unsent)
	}
	if console.Format(c) == console.FormatJSON {
		err = errors.Join(err, a.WriteJSON(b.out))
	} else {
		err = errors.Join(err, a.writeBench(&b.out))
	}
	if b.out.Verified != nil {
		err = errors.Join(a.reportVerdict(b.out.Verified), err)
	}
	return err
}

// benchTables creates the tables. They have no history, which would fill the disks with overwritten rows.
func (a *app) benchTables(ctx context.Context, cl *client.Client, b *bench) error {
	name := "bench-" + strings.ToLower(rand.Text()[:6])
	a.Notef("making %s, %s-0 and so on; they are dropped at the end", plural.Count(b.plan.Tables, "table"), name)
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

// benchClean drops the tables, also when ctx has ended.
func (a *app) benchClean(ctx context.Context, cl *client.Client, b *bench) error {
	if ctx.Err() != nil {
		a.Notef("dropping the tables; a second Ctrl-C leaves them")
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), benchDropTimeout)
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

// benchRun writes the rows that are to be read, warms up, and measures.
func (a *app) benchRun(ctx context.Context, b *bench) error {
	if b.plan.reads() {
		a.Notef("writing %s to read", plural.Count(b.plan.Keys, "row"))
		if err := b.fill(ctx); err != nil {
			return err
		}
	}
	if b.plan.warmup > 0 {
		a.Notef("warming up for %s", b.plan.warmup)
		err := b.load(ctx, b.plan.warmup, func(time.Duration) {})
		b.reset()
		if err != nil {
			return err
		}
	}
	a.Notef("measuring for %s", b.plan.length)
	return b.load(ctx, b.plan.length, func(since time.Duration) {
		w := b.write.totals()
		r := b.read.totals()
		a.Notef("%5.0f s  %8.0f requests/s  %d not done", since.Seconds(), float64(w.done+r.done)/since.Seconds(), w.failed+r.failed)
	})
}
