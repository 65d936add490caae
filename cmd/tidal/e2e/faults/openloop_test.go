package faults_test

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
)

// load is an open-loop workload: requests start on schedule, each in its own goroutine, so slow responses
// do not lower the rate.
type load struct {
	fleet  *rig.Fleet
	tables []string
	via    []int // targets
	rate   int   // requests a second in all
	reads  bool  // every fourth request is a read of seedKey

	stopped chan struct{}
	wg      sync.WaitGroup
	mu      struct {
		sync.Mutex
		writes []rig.Write
		reads  []rig.Write
	}
}

// seedKey is a row of every table that reads ask for.
const seedKey = "seed"

// openLoad starts a load.
func openLoad(t *testing.T, c *rig.Cluster, l *load) *load {
	t.Helper()
	targets := c.Targets()
	l.fleet, l.stopped = &rig.Fleet{Targets: targets, Began: time.Now()}, make(chan struct{})
	for _, tg := range targets {
		tr := rig.Transport(tg.TLS)
		// On a busy machine, requests queue here instead of opening a flood of connections. They still
		// count as sent.
		tr.MaxConnsPerHost = 128
		l.fleet.Rows = append(l.fleet.Rows, tr)
	}
	l.wg.Go(l.run)
	t.Cleanup(l.stop)
	return l
}

// run starts the requests that are due, in small steps.
func (l *load) run() {
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for sent := 0; ; {
		due := int(time.Since(l.fleet.Began) * time.Duration(l.rate) / time.Second)
		for n := sent; n < due; n++ {
			l.wg.Go(func() { l.ask(n) })
		}
		sent = due
		select {
		case <-tick.C:
		case <-l.stopped:
			return
		}
	}
}

// ask sends the request numbered n.
func (l *load) ask(n int) {
	// Tables and nodes rotate at different rates, so that every table is requested through every node.
	i := l.via[n/len(l.tables)%len(l.via)]
	w := rig.Writer{Fleet: l.fleet, ID: n}
	r := rig.Write{Table: l.tables[n%len(l.tables)], Key: w.Key(0), Node: l.fleet.Targets[i].Name}
	read := l.reads && n/len(l.tables)%4 == 0
	r.At = time.Since(l.fleet.Began)
	if read {
		r.Key = seedKey
		r.Outcome, r.Why = l.read(i, r.Table)
	} else {
		w.Send(i, &r)
	}
	r.Took = time.Since(l.fleet.Began) - r.At
	l.mu.Lock()
	defer l.mu.Unlock()
	if read {
		l.mu.reads = append(l.mu.reads, r)
	} else {
		l.mu.writes = append(l.mu.writes, r)
	}
}

// read reads the seed row.
func (l *load) read(i int, table string) (rig.Outcome, string) {
	client := &http.Client{Transport: l.fleet.Rows[i], Timeout: 20 * time.Second}
	s, err := rig.Get(client, l.fleet.Targets[i].Base+"/v1/tables/"+table+"/rows/"+seedKey)
	switch {
	case err != nil:
		return rig.Refused, rig.PlainText(err.Error())
	case !s.Found || !bytes.Equal(s.Value, rig.RowValue(table, seedKey)):
		return rig.Refused, fmt.Sprintf("read %q", s.Value)
	}
	return rig.Acked, ""
}

// stop waits for pending requests and stops the load. It is idempotent.
func (l *load) stop() {
	select {
	case <-l.stopped:
		return
	default:
	}
	close(l.stopped)
	l.wg.Wait()
	for _, tr := range l.fleet.Rows {
		tr.CloseIdleConnections()
	}
}

// now is the time of the load's own clock.
func (l *load) now() time.Duration { return time.Since(l.fleet.Began) }

// gap returns the longest interval between two acknowledgements of one table that ended between from and
// to, and that table.
func (l *load) gap(from, to time.Duration) (worst time.Duration, table string) {
	for _, name := range l.tables {
		ends := []time.Duration{from, to}
		for _, w := range l.mu.writes {
			if end := w.At + w.Took; w.Table == name && w.Outcome == rig.Acked && end > from && end < to {
				ends = append(ends, end)
			}
		}
		slices.Sort(ends)
		for i := range ends[1:] {
			if d := ends[i+1] - ends[i]; d > worst {
				worst, table = d, name
			}
		}
	}
	return worst, table
}
