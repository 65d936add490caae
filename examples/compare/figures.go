package main

import (
	"fmt"
	"io"
)

// figure is a performance target for tidal.
type figure struct {
	name   string
	test   string
	of     func(cell) float64
	store  string // baseline store for a ratio, or ""
	plain  string // baseline test of tidal for a ratio, or ""
	bound  float64
	atMost bool // bound is a maximum, not a minimum
}

func perSecond(c cell) float64 { return c.perSecond }
func middle(c cell) float64    { return c.p50 }
func slowest(c cell) float64   { return c.p99 }
func longest(c cell) float64   { return c.longest }
func cpu(c cell) float64       { return c.cpu }
func failures(c cell) float64  { return c.failed }
func elections(c cell) float64 { return c.elections }
func written(c cell) float64   { return c.written }
func megabytes(c cell) float64 { return c.perSecond * largeRow / 1e6 }

// wanted returns the performance targets. many is the name suffix of tests with many clients.
func wanted(many string) (all []figure) {
	for _, at := range []string{"", atOwner} {
		all = append(all,
			figure{name: "writes" + at + ", of etcd's", test: writes + at + many, of: perSecond, store: "etcd", bound: 2.5},
			figure{name: "CPU of a write" + at + ", of etcd's", test: writes + at + many, of: cpu, store: "etcd", bound: 0.35, atMost: true},
			figure{name: "p99 of writes" + at + ", of etcd's", test: writes + at + many, of: slowest, store: "etcd", bound: 0.4, atMost: true},
			figure{name: "linearizable reads" + at + ", of etcd's", test: reads + at + many, of: perSecond, store: "etcd", bound: 3},
			figure{name: "p50 of one client's writes" + at + ", of etcd's", test: writes + at + oneClient, of: middle, store: "etcd", bound: 0.6, atMost: true},
		)
	}
	return append(all, []figure{
		{name: "CPU of a write, of NATS's", test: writes + many, of: cpu, store: "nats", bound: 0.75, atMost: true},
		{name: "writes, of NATS's", test: writes + many, of: perSecond, store: "nats", bound: 1},
		{name: "rows a second in batches", test: batches, of: perSecond, bound: 60_000},
		{name: "writes over streams, of those over HTTP", test: writes + overStreams + many, of: perSecond, plain: writes + many, bound: 2},
		{name: "restart to ready, of etcd's", test: restarts, of: middle, store: "etcd", bound: 1, atMost: true},
		{name: "bulk load, MB/s", test: bulkLoad, of: megabytes, bound: 30},
		{name: "bulk load, failed batches", test: bulkLoad, of: failures, atMost: true},
		{name: "bulk load, elections", test: bulkLoad, of: elections, atMost: true},
		{name: "bulk load, bytes written for each byte of a replica", test: bulkLoad, of: written, bound: 3, atMost: true},
		{name: "p99 after the bulk load, of that before", test: afterBulk, of: slowest, plain: beforeBulk, bound: 2, atMost: true},
		{name: "longest wait in a roll, ms", test: duringRoll, of: longest, bound: 100, atMost: true},
		{name: "p99 in a roll, of that before", test: duringRoll, of: slowest, plain: afterBulk, bound: 2, atMost: true},
	}...)
}

// figures prints each target with its result.
func figures(w io.Writer, all []*contender, many string) {
	stores := map[string]*contender{}
	for _, c := range all {
		stores[c.name] = c
	}
	value := func(f figure, store, test string) (float64, bool) {
		c := stores[store]
		if c == nil || len(c.cells[test]) == 0 {
			return 0, false
		}
		return f.of(median(c.cells[test])), true
	}
	fmt.Fprintln(w, "\n| figure | wanted | measured | |\n| --- | ---: | ---: | --- |")
	for _, f := range wanted(many) {
		is, known := value(f, "tidal", f.test)
		if f.store != "" || f.plain != "" {
			store, test := f.store, f.test
			if f.plain != "" {
				store, test = "tidal", f.plain
			}
			base, there := value(f, store, test)
			is /= base
			known = known && there
		}
		word, reached := "at least", is >= f.bound
		if f.atMost {
			word, reached = "at most", is <= f.bound
		}
		measured, verdict := fmt.Sprintf("%.3f", is), "missed"
		if is == 0 || is >= 1000 {
			measured = fmt.Sprintf("%.0f", is)
		}
		switch {
		case !known:
			measured, verdict = "-", "not measured"
		case reached:
			verdict = "reached"
		}
		fmt.Fprintf(w, "| %s | %s %g | %s | %s |\n", f.name, word, f.bound, measured, verdict)
	}
}
