package process_test

import (
	"bytes"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"testing"
	"time"
)

// load is an open-loop workload: requests start on schedule, each in its own goroutine, so slow responses
// do not lower the rate.
type load struct {
	fleet  *fleet
	tables []string
	via    []int // targets
	rate   int   // requests a second in all
	reads  bool  // every fourth request is a read of seedKey

	stopped chan struct{}
	wg      sync.WaitGroup
	mu      struct {
		sync.Mutex
		writes []write
		reads  []write
	}
}

// seedKey is a row of every table that reads ask for.
const seedKey = "seed"

// openLoad starts a load.
func openLoad(t *testing.T, c *cluster, l *load) *load {
	t.Helper()
	targets := c.targets()
	l.fleet, l.stopped = &fleet{targets: targets, began: time.Now()}, make(chan struct{})
	for _, tg := range targets {
		tr := transport(tg.tls)
		// On a busy machine, requests queue here instead of opening a flood of connections. They still
		// count as sent.
		tr.MaxConnsPerHost = 128
		l.fleet.rows = append(l.fleet.rows, tr)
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
		due := int(time.Since(l.fleet.began) * time.Duration(l.rate) / time.Second)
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
	w := writer{f: l.fleet, id: n}
	r := write{table: l.tables[n%len(l.tables)], key: w.key(0), node: l.fleet.targets[i].name}
	read := l.reads && n/len(l.tables)%4 == 0
	r.at = time.Since(l.fleet.began)
	if read {
		r.key = seedKey
		r.outcome, r.why = l.read(i, r.table)
	} else {
		w.send(i, &r)
	}
	r.took = time.Since(l.fleet.began) - r.at
	l.mu.Lock()
	defer l.mu.Unlock()
	if read {
		l.mu.reads = append(l.mu.reads, r)
	} else {
		l.mu.writes = append(l.mu.writes, r)
	}
}

// read reads the seed row.
func (l *load) read(i int, table string) (outcome, string) {
	client := &http.Client{Transport: l.fleet.rows[i], Timeout: 20 * time.Second}
	s, err := get(client, l.fleet.targets[i].base+"/v1/tables/"+table+"/rows/"+seedKey)
	switch {
	case err != nil:
		return refused, plainText(err.Error())
	case !s.found || !bytes.Equal(s.value, rowValue(table, seedKey)):
		return refused, fmt.Sprintf("read %q", s.value)
	}
	return acked, ""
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
	for _, tr := range l.fleet.rows {
		tr.CloseIdleConnections()
	}
}

// now is the time of the load's own clock.
func (l *load) now() time.Duration { return time.Since(l.fleet.began) }

// gap returns the longest interval between two acknowledgements of one table that ended between from and
// to, and that table.
func (l *load) gap(from, to time.Duration) (worst time.Duration, table string) {
	for _, name := range l.tables {
		ends := []time.Duration{from, to}
		for _, w := range l.mu.writes {
			if end := w.at + w.took; w.table == name && w.outcome == acked && end > from && end < to {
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
