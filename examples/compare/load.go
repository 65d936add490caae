package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// op is the operation that a test measures.
type op int

const (
	write       op = iota
	read           // linearizable
	streamWrite    // tidal's, over streams of frames
	streamRead
	batch // atomic write of batchRows rows
	streamBatch
	restart
	mixed // four reads for each write
)

const batchRows = 100

// request is one operation of a test.
type request struct {
	node, table int
	key         string
	keys        []string // of a batch
	value       []byte
	direct      bool // to the table's owner or etcd's leader, instead of node
}

// load is a workload. Each client sends one request at a time, to the nodes in turn, for random rows of all
// tables.
type load struct {
	op                     op
	clients, bytes, tables int
	length                 time.Duration
	each                   bool         // write every row once, in batches, instead of random rows for a fixed time
	keys                   int          // rows to choose from
	rate                   int          // requests a second; 0: as many as possible
	direct                 bool         // see request
	stop                   *atomic.Bool // ends the load early; may be nil
}

const (
	keySpace = 100_000
	timeout  = 10 * time.Second
)

// run applies the load to s and measures it.
func (l load) run(ctx context.Context, s store) (cell, error) {
	value := make([]byte, l.bytes) // random, so that no store gains by compressing it
	for i := range value {
		value[i] = byte('a' + rand.IntN(26))
	}
	var wg sync.WaitGroup
	var next atomic.Int64
	m := startMeter(s)
	for range l.clients {
		wg.Go(func() {
			for ctx.Err() == nil {
				n := int(next.Add(1)) - 1
				at := l.await(m.began, n)
				r, more := l.any(n), at.Sub(m.began) < l.length && (l.stop == nil || !l.stop.Load())
				if l.each {
					r, more = l.nth(n, batchRows)
				}
				if !more {
					return
				}
				r.value = value
				pctx, cancel := context.WithTimeout(ctx, timeout)
				m.add(at, s.do(pctx, l.opOf(n), r))
				cancel()
			}
		})
	}
	wg.Wait()
	if err := ctx.Err(); err != nil {
		return cell{}, err
	}
	if l.op == batch || l.op == streamBatch {
		return m.result(batchRows)
	}
	return m.result(1)
}

// await waits until the nth request is due, and returns the start of its latency. At a fixed rate that includes any wait
// for a free client.
func (l load) await(began time.Time, n int) time.Time {
	if l.rate > 0 {
		due := began.Add(time.Duration(n) * time.Second / time.Duration(l.rate))
		if time.Until(due) < 0 {
			return due
		}
		time.Sleep(time.Until(due))
	}
	return time.Now()
}

// opOf returns the operation of the nth request.
func (l load) opOf(n int) op {
	switch {
	case l.op != mixed:
		return l.op
	case n%5 == 0:
		return write
	}
	return read
}

// any returns a request for a random row, or for a batch of adjacent rows.
func (l load) any(n int) request {
	key := rand.IntN(l.keys)
	r := request{node: n % nodes, table: key % l.tables, key: rowKey(key), direct: l.direct}
	if l.op == batch || l.op == streamBatch {
		for i := range batchRows {
			r.keys = append(r.keys, fmt.Sprintf("%s-%02d", r.key, i))
		}
	}
	return r
}

// nth returns the nth batch of a fill.
func (l load) nth(n, rows int) (request, bool) {
	r := request{node: n % nodes, table: n % l.tables}
	for i := range rows {
		if key := (n/l.tables*rows+i)*l.tables + r.table; key < l.keys {
			r.keys = append(r.keys, rowKey(key))
		}
	}
	return r, len(r.keys) > 0
}

func rowKey(n int) string { return fmt.Sprintf("k%08d", n) }
