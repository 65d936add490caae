package main

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"

	"tidal/cmd/tidal/e2e/harness"
)

// benchmarkRun is a command of etcd's benchmark tool.
type benchmarkRun struct {
	name   string
	args   string // %d stands for total
	total  int
	record func(t *trial, s summary)
}

// summary is the result of a benchmarkRun.
type summary struct {
	perSecond float64
	p50, p99  float64 // milliseconds
	cpu       float64 // microseconds of all servers for each request
}

// readKey is the row that the reads ask for.
const readKey = "row"

// proxied ends the name of a benchmarkRun whose clients go through the store's proxy.
const proxied = "-proxy"

// benchmarks returns a scenario for each command.
func benchmarks() (all []scenario) {
	withCPU := func(factor float64) func(*trial, summary) {
		return func(t *trial, s summary) {
			t.record("requests a second", s.perSecond, atLeast(1).times(etcd))
			t.record("p99, ms", s.p99, atMost(1).times(etcd))
			t.record("CPU for each, µs", s.cpu, atMost(factor).times(etcd))
		}
	}
	const values = " --total %d --val-size 128 --key-space-size 100000"
	for _, b := range []benchmarkRun{
		{"put", "put" + values, 30_000, withCPU(0.55)},
		{"put-many-clients", "put --clients " + strconv.Itoa(manyClients) + values, 30_000, withCPU(0.85)},
		{"txn-put", "txn-put" + values, 30_000, withCPU(0.65)},
		{"range", "range " + readKey + " --total %d", 40_000, withCPU(0.55)},
		{"range-serializable", "range " + readKey + " --consistency s --total %d", 40_000, withCPU(1)},
		{"put" + proxied, "put" + values, 15_000, withCPU(1)},
		{"range" + proxied, "range " + readKey + " --total %d", 20_000, withCPU(1)},
		{"put-one-client", "put --clients 1 --conns 1" + values, 2_000, func(t *trial, s summary) {
			t.record("p50, ms", s.p50, atMost(1).times(etcd))
		}},
		{
			"watch", "watch --streams 100 --watch-per-stream 100 --watched-key-total 100 --key-space-size 100 --sequential-keys --put-total %d", 3_000,
			func(t *trial, s summary) { t.record("events a second", s.perSecond, atLeast(1).times(etcd)) },
		},
		{"watch-latency", "watch-latency --put-total %d", 600, func(t *trial, s summary) {
			t.record("p99, ms", s.p99, atMost(1).times(etcd))
		}},
		{"lease-keepalive", "lease-keepalive --total %d", 20_000, withCPU(0.9)},
	} {
		all = append(all, scenario{b.name, []string{tidal, etcd, release}, b.measure})
	}
	return all
}

// start starts the servers, and returns the flags with which the tool reaches them.
func (b benchmarkRun) start(ctx context.Context, t *trial) (flags []string, err error) {
	files, viaProxy := t.clientFiles(), strings.HasSuffix(b.name, proxied)
	if viaProxy {
		if files, err = t.proxyFiles(); err != nil {
			return nil, err
		}
	}
	c, err := startEtcdAPI(ctx, t)
	if err != nil {
		return nil, err
	}
	defer c.close()
	if _, err = c.kv(0).Put(ctx, &pb.PutRequest{Key: []byte(readKey), Value: randomValue(smallValue)}); err != nil {
		return nil, err
	}
	if viaProxy {
		url, err := t.startProxy(ctx, files)
		return []string{"--endpoints", url}, err
	}
	return []string{"--endpoints", strings.Join(t.urls(), ","), "--cacert", files.CA, "--cert", files.Cert, "--key", files.Key}, nil
}

func (b benchmarkRun) measure(ctx context.Context, t *trial) error {
	flags, err := b.start(ctx, t)
	if err != nil {
		return err
	}
	total := t.scaled(b.total)
	flags = append(flags, "--precise", "--conns", "6", "--clients", strconv.Itoa(clients))
	var out string
	cpu, err := t.cpuDuring(ctx, func() (failed error) {
		out, failed = harness.Output(ctx, t.program("benchmark"), append(flags, strings.Fields(fmt.Sprintf(b.args, total))...)...)
		return failed
	})
	if err != nil {
		return err
	}
	s, err := lastSummary(out)
	if err != nil {
		return err
	}
	s.cpu = float64(cpu/time.Microsecond) / float64(total)
	b.record(t, s)
	return nil
}

// lastSummary reads the tool's output. The commands for watches print the summary of the events last.
func lastSummary(out string) (s summary, err error) {
	if _, errors, failed := strings.Cut(out, "Error distribution:"); failed {
		return s, fmt.Errorf("requests failed:%s", errors)
	}
	last := func(before string) float64 {
		found := regexp.MustCompile(before+`\s+([0-9.e+-]+)`).FindAllStringSubmatch(out, -1)
		if len(found) == 0 {
			err = fmt.Errorf("the output of benchmark lacks %q:\n%s", before, out)
			return 0
		}
		v, bad := strconv.ParseFloat(found[len(found)-1][1], 64)
		if bad != nil {
			err = bad
		}
		return v
	}
	s = summary{perSecond: last("Requests/sec:"), p50: 1000 * last(" 50% in"), p99: 1000 * last(" 99% in")}
	return s, err
}
