package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"syscall"
	"time"

	"tidal/cmd/tidal/e2e/tier"
)

const usage = "usage: runner fast ARGS… | smoke ARGS… | race | verify [-part NAME] [-run REGEXP] | soak [-part NAME] [-run REGEXP]"

// soakLasts is the time for which a pass of the soak tier counts.
const soakLasts = 12 * time.Hour

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGPIPE)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runner:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) == 0 {
		return errors.New(usage)
	}
	switch args[0] {
	case "fast", "smoke":
		return summarize(ctx, os.Stdout, goTest{tier: tier.Tier(args[0]), args: append([]string{"-count=1"}, args[1:]...)})
	case "race":
		return race(ctx)
	case "verify":
		return verify(ctx, tier.Release, args[1:])
	case "soak":
		return verify(ctx, tier.Soak, args[1:])
	}
	return errors.New(usage)
}

func race(ctx context.Context) error {
	tree, err := readCheckout(ctx, ".")
	if err != nil {
		return err
	}
	args := []string{"-count=1", "-p=3", "-parallel=4", "-timeout=30m"}
	for _, dir := range tree.testedFolders() {
		if tree.needsRaceDetector(dir) {
			args = append(args, "./"+dir)
		}
	}
	return summarize(ctx, os.Stdout, goTest{tier: tier.Smoke, race: true, args: args})
}

func verify(ctx context.Context, size tier.Tier, args []string) error {
	flags := flag.NewFlagSet("runner", flag.ContinueOnError)
	only := flags.String("part", "", "the only part to run")
	pattern := flags.String("run", "", "a pattern for the names of the tests to run")
	if err := flags.Parse(args); err != nil {
		return err
	}
	names, err := regexp.Compile(*pattern)
	if err != nil {
		return err
	}
	v := &verification{root: ".", out: os.Stdout, tier: size, parts: parts(size), only: *only, names: names, prepare: prepareMachine}
	if size == tier.Soak { // each night draws other faults and inputs
		v.since = time.Now().Add(-soakLasts)
	}
	return v.run(ctx)
}
