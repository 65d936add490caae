package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
)

// The bulk scenario loads an empty tidal with large rows, and measures a gentle load before, after, and during a roll.
const (
	beforeBulk = "200 a second before the bulk load"
	bulkLoad   = "bulk load of 6 KB rows, 8 clients"
	afterBulk  = "200 a second in the minute after the bulk load"
	duringRoll = "200 a second during a roll after the bulk load"

	largeRow    = 6144
	bulkBatch   = 500 // rows: a request of 4 MB
	bulkClients = 8
	bulkTables  = 4
	bulkSeed    = bulkTables * bulkBatch // rows that are written first, for the reads before the load
)

// measureBulk runs the bulk scenario in an empty folder.
func measureBulk(ctx context.Context, c *contender, s *tidalStore, rows int, dir string) error {
	defer func() { _ = os.RemoveAll(dir) }()
	defer s.stop()
	if err := s.start(ctx, dir, bulkTables); err != nil {
		return err
	}
	if _, err := s.loadRows(ctx, 0, bulkSeed); err != nil {
		return err
	}
	gentle := func(rows int, length time.Duration) load {
		return load{op: mixed, clients: 64, bytes: largeRow, tables: bulkTables, keys: rows, rate: 200, length: length}
	}
	if _, err := gentle(bulkSeed, time.Second).run(ctx, s); err != nil { // opens connections
		return err
	}
	for _, step := range []struct {
		name string
		run  func() (cell, error)
	}{
		{beforeBulk, func() (cell, error) { return gentle(bulkSeed, 15*time.Second).run(ctx, s) }},
		{bulkLoad, func() (cell, error) { return s.loadRows(ctx, bulkSeed, rows) }},
		{afterBulk, func() (cell, error) { return gentle(rows, time.Minute).run(ctx, s) }},
		{duringRoll, func() (cell, error) { return s.roll(ctx, gentle(rows, time.Hour)) }},
	} {
		got, err := step.run()
		if err != nil {
			return fmt.Errorf("%s: %w", step.name, err)
		}
		c.record(step.name, got)
	}
	return nil
}

// loadRows writes the rows in [from, to) with random values, in ascending order. A batch that gets 429 is sent again.
func (s *tidalStore) loadRows(ctx context.Context, from, to int) (cell, error) {
	terms, err := s.terms(ctx)
	if err != nil {
		return cell{}, err
	}
	m, written := startMeter(s), bytesWritten(s.pids())
	var next atomic.Int64
	next.Store(int64(from / bulkBatch))
	var wg sync.WaitGroup
	for client := range bulkClients {
		wg.Go(func() {
			random, value := rand.NewChaCha8([32]byte{byte(client)}), make([]byte, largeRow)
			var body []byte
			for ctx.Err() == nil {
				r, more := load{tables: bulkTables, keys: to}.nth(int(next.Add(1))-1, bulkBatch)
				if !more {
					return
				}
				body = body[:0]
				for _, key := range r.keys {
					_, _ = random.Read(value) // never fails
					body = api.AppendChange(body, &api.Change{Key: key, Value: value})
				}
				m.add(time.Now(), s.postPatiently(ctx, r, body))
			}
		})
	}
	wg.Wait()
	c, err := m.result(bulkBatch)
	c.written = (bytesWritten(s.pids()) - written) / float64(nodes*(to-from)*largeRow)
	now, bad := s.terms(ctx)
	c.elections = float64(now - terms)
	return c, errors.Join(err, bad)
}

// postPatiently sends a batch until it is admitted.
func (s *tidalStore) postPatiently(ctx context.Context, r request, body []byte) error {
	for {
		err := s.call(ctx, r.node, http.MethodPost, fmt.Sprintf("/v1/tables/t%d/rows", r.table), body)
		if !errors.Is(err, errOverloaded) {
			return err
		}
		time.Sleep(time.Second)
	}
}

// terms returns the sum of the raft terms of all groups.
func (s *tidalStore) terms(ctx context.Context) (uint64, error) {
	status, err := s.native.Status(ctx)
	sum := status.MetaTerm
	for _, t := range status.Tables {
		sum += t.Term
	}
	return sum, err
}

// roll measures a load for as long as tidal roll runs.
func (s *tidalStore) roll(ctx context.Context, l load) (cell, error) {
	certs := filepath.Join(s.dir, "certs")
	args := []string{
		"roll", "--yes", "--settle", "2s", "--ca", filepath.Join(certs, "bundle.crt"),
		"--cert", filepath.Join(certs, "clients/admin/tls.crt"), "--key", filepath.Join(certs, "clients/admin/tls.key"),
	}
	for _, url := range s.urls() {
		args = append(args, "--endpoint", url)
	}
	l.stop = new(atomic.Bool)
	rolled := make(chan error, 1)
	go func() {
		defer l.stop.Store(true)
		out, err := exec.CommandContext(ctx, s.bin, args...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w\n%s", err, out)
		}
		rolled <- err
	}()
	c, err := l.run(ctx, s)
	return c, errors.Join(err, <-rolled)
}

// bytesWritten returns the bytes that processes have sent to the storage layer.
func bytesWritten(pids []int) (sum float64) {
	for _, pid := range pids {
		b, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		_, rest, _ := strings.Cut(string(b), "\nwrite_bytes:")
		var n float64
		_, _ = fmt.Sscan(rest, &n)
		sum += n
	}
	return sum
}
