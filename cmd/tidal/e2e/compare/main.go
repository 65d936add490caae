// Command compare measures tidal beside etcd, NATS JetStream and its own last release, on one machine. See README.md.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/google/pprof/profile"
)

// The stores, named as in the report.
const (
	tidal   = "tidal"
	etcd    = "etcd"
	natsJS  = "NATS"
	release = "0.8.0"
)

// scenario is a measurement on a new cluster of each of its stores.
type scenario struct {
	name    string
	stores  []string
	measure func(context.Context, *trial) error
}

// hasOtherProduct reports whether the scenario compares tidal with etcd or NATS. The other scenarios
// take many minutes, so they run in one round only.
func (s scenario) hasOtherProduct() bool {
	return slices.Contains(s.stores, etcd) || slices.Contains(s.stores, natsJS)
}

func scenarios() []scenario {
	return append(slices.Concat(benchmarks(), shapes()),
		scenario{serialScenario, []string{tidal, etcd, release}, measureSerial},
		scenario{"tables", []string{tidal, release, natsJS}, measureTables},
		scenario{"bulk-1GB", []string{tidal, release}, bulk{rows: 164_000}.measure},
		scenario{"bulk", []string{tidal, release}, bulk{rows: 1_000_000}.measure},
		scenario{"history", []string{tidal, release}, measureHistory},
		scenario{"kubernetes", []string{tidal, etcd, release}, measureKubernetes},
		scenario{"idle", []string{tidal, release}, measureIdle},
		scenario{"leases", []string{tidal, etcd, release}, measureLeases},
	)
}

// settings are the flags, and the profiles that they ask for.
type settings struct {
	tidal, programs, dir string
	rounds               int
	scale                float64
	pgo                  string // the file for the profile; "": the nodes are not profiled

	profiles []*profile.Profile // of the trials so far
}

// scaled returns the size of a data set.
func (s *settings) scaled(n int) int { return max(int(float64(n)*s.scale), 1) }

func main() {
	var s settings
	flag.StringVar(&s.tidal, "tidal", "", "the tidal binary")
	flag.StringVar(&s.programs, "programs", "", "folder with etcd, benchmark, kube-apiserver, nats-server and tidal-"+release)
	flag.StringVar(&s.dir, "dir", "", "folder for data, on the disk to be measured (default: a temporary one)")
	flag.IntVar(&s.rounds, "rounds", 3, "rounds of each comparison")
	flag.Float64Var(&s.scale, "scale", 1, "factor for the numbers of requests, objects, tables and rows")
	flag.StringVar(&s.pgo, "pgo", "", "run tidal alone, by default in the shapes of etcd's API, and write its CPU profile to this file")
	only := flag.String("only", "", "scenarios to run, separated by commas (default: all): "+strings.Join(namesOf(scenarios()), ", "))
	flag.Parse()
	if s.pgo != "" {
		*only = cmp.Or(*only, profiledScenarios)
	}
	chosen, err := choose(*only)
	if err == nil && (s.tidal == "" || s.programs == "" || s.rounds < 1 || s.scale <= 0 || flag.NArg() > 0) {
		err = errors.New("give -tidal and -programs, positive -rounds and -scale, and no arguments; -h shows all flags")
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(2)
	}
	if err := run(&s, chosen); err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func namesOf(all []scenario) (names []string) {
	for _, s := range all {
		names = append(names, s.name)
	}
	return names
}

// choose returns the scenarios in a list of names.
func choose(list string) (chosen []scenario, err error) {
	all := scenarios()
	if list == "" {
		return all, nil
	}
	for name := range strings.SplitSeq(list, ",") {
		i := slices.Index(namesOf(all), strings.TrimSpace(name))
		if i < 0 {
			return nil, fmt.Errorf("there is no scenario %q: the scenarios are %s", name, strings.Join(namesOf(all), ", "))
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// run measures the scenarios, and prints the report. The stores of a scenario take turns, and each round begins with
// another one, because the machine's speed drifts. A failed trial does not end the run.
func run(s *settings, chosen []scenario) (failed error) {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()
	var all results
	defer func() { fmt.Print(all.table()) }()
	for _, sc := range chosen {
		begun := time.Now()
		before := readTicks()
		if s.pgo != "" {
			sc.stores = []string{tidal}
		}
		trials := len(sc.stores)
		if sc.hasOtherProduct() {
			trials *= s.rounds
		}
		for n := 0; n < trials && ctx.Err() == nil; n++ {
			t := &trial{settings: s, scenario: sc.name, store: sc.stores[(n+n/len(sc.stores))%len(sc.stores)], results: &all}
			if err := t.run(ctx, sc.measure); err != nil {
				failed = errors.Join(failed, fmt.Errorf("%s, %s: %w", sc.name, t.store, err))
			}
		}
		fmt.Fprintf(os.Stderr, "%s took %s, with %d %% steal time\n", sc.name, time.Since(begun).Round(time.Second), readTicks().stolenSince(before))
	}
	failed = errors.Join(failed, ctx.Err())
	if failed != nil || s.pgo == "" {
		return failed
	}
	return writeProfile(s.pgo, s.profiles)
}
