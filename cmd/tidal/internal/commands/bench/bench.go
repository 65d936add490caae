package bench

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/bench"
	"tidal/node/client"
	"tidal/node/config"
	"tidal/node/kit/duration"
	"tidal/node/kit/fault"
)

// maxRate is the limit of --rate, in requests a second.
const maxRate = 1e9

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

// benchPlanOf reads the flags.
func benchPlanOf(c *cli.Context) (bench.Plan, error) {
	p := bench.Plan{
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
	case p.Workers() == 0:
		return p, fault.Usagef("bench: no clients: there is nothing to do")
	case !within(p.Reads, 0, 100):
		return p, fault.Usagef("bench: --reads is %g: want a percentage", p.Reads)
	case !within(p.Rate, 0, maxRate) || (c.IsSet("rate") && p.Rate == 0):
		return p, fault.Usagef("bench: --rate is %g: want requests a second, up to %g", p.Rate, maxRate)
	}
	if err := parseTextFlags(c, &p); err != nil {
		return p, err
	}
	err := fitToVerify(c, &p)
	return p, err
}

// fitToVerify refuses the flags that have no meaning with --verify, and clears their defaults.
func fitToVerify(c *cli.Context, p *bench.Plan) error {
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
	p.Warmup = 0
	return nil
}

// within reports whether least <= x <= most. It is false for NaN.
func within(x, least, most float64) bool { return x >= least && x <= most }

// parseTextFlags reads --size, --duration, --warmup and --consistency.
func parseTextFlags(c *cli.Context, p *bench.Plan) error {
	size, err := config.ParseSize(c.String("size"))
	if err != nil || size > api.MaxValue {
		return fault.WithHint(fault.Usagef("bench: --size is %q: want 0 to %d bytes", c.String("size"), api.MaxValue), "use a size such as 128 or 4KiB")
	}
	p.Size = int(size)
	for flag, to := range map[string]*time.Duration{"duration": &p.Length, "warmup": &p.Warmup} {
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
	load, err := t.ConnectWith(client.Options{Once: true, Conns: plan.Workers(), Streams: plan.Native, Direct: plan.Direct})
	if err != nil {
		return err
	}
	defer load.Close()

	out, err := bench.Run(c.Context, plan, control, load, a)
	out.Cluster = t.Name
	out.Endpoints = t.Endpoints
	if out.Seconds == 0 {
		return err // the measurement never started
	}
	if out.Unsent > 0 {
		a.Notef("%d requests were due and not sent: every client was busy; raise --clients", out.Unsent)
	}
	if console.Format(c) == console.FormatJSON {
		err = errors.Join(err, a.WriteJSON(out))
	} else {
		err = errors.Join(err, a.writeBench(&out))
	}
	if out.Verified != nil {
		err = errors.Join(a.reportVerdict(out.Verified), err)
	}
	return err
}

// writeBench writes the result as tables.
func (a *app) writeBench(o *bench.Result) error {
	var rows, reasons [][]string
	for _, k := range []struct {
		name   string
		result *bench.Requests
	}{{"write", o.Write}, {"read", o.Read}} {
		if k.result == nil {
			continue
		}
		row := []string{k.name, strconv.FormatUint(k.result.Requests, 10), fmt.Sprintf("%.0f", k.result.PerSecond)}
		for _, ms := range []float64{k.result.P50, k.result.P99, k.result.P999, k.result.Max} {
			row = append(row, fmt.Sprintf("%.2f", ms))
		}
		rows = append(rows, append(row, strconv.FormatUint(k.result.NotDone, 10)))
		for _, name := range slices.Sorted(maps.Keys(k.result.Reasons)) {
			r := k.result.Reasons[name]
			reasons = append(reasons, []string{k.name, name, strconv.FormatUint(r.Count, 10), r.First})
		}
	}
	err := a.WriteTable([]string{"KIND", "DONE", "PER SECOND", "P50 MS", "P99 MS", "P99.9 MS", "MAX MS", "NOT DONE"}, rows)
	if err != nil || len(reasons) == 0 {
		return err
	}
	if _, err := fmt.Fprintln(a.Stdout); err != nil {
		return err
	}
	return a.WriteTable([]string{"KIND", "REASON", "COUNT", "FIRST"}, reasons)
}

// reportVerdict prints the result of --verify, or returns it as an error if it is bad.
func (a *app) reportVerdict(v *bench.Verification) error {
	writes := fmt.Sprintf("%d of %d writes failed", v.Failed, v.Failed+v.Acknowledged)
	rows := fmt.Sprintf("%d of %d acknowledged rows are missing or wrong", v.Lost, v.Acknowledged)
	if v.Failed > 0 || v.Lost > 0 || v.Acknowledged == 0 {
		return fault.WithCode(fault.Failed, fmt.Errorf("not verified: %s, and %s", writes, rows))
	}
	a.Notef("verified: %s, and every acknowledged row is there", writes)
	return nil
}
