package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/node/kit/sleep"
)

const (
	tenants  = 50
	txnPuts  = 100
	pageRows = 500
	keySpace = 100_000 // of random puts
)

// request makes the nth request of a shape, at a table with so many rows.
type request func(ctx context.Context, c etcdClient, n, rows int) error

// shape is a workload that etcd's benchmark tool lacks. Its figure is the nodes' CPU for each request.
type shape struct {
	name             string
	goal             float64 // in multiples of etcd's CPU
	rows, size       int     // that tenants write in turn beforehand
	writes           int     // of each row, beyond the first
	clients, repeats int
	do               request
}

func shapes() (all []scenario) {
	for _, s := range []shape{
		{name: "put-100KB", goal: 1, clients: 16, repeats: 2_000, do: putOf(100_000)},
		{name: "txn-100-puts", goal: 1, clients: 16, repeats: 2_000, do: putMany},
		{name: "paged-list", goal: 0.8, rows: 20_000, size: 3_000, clients: 1, repeats: 15, do: listPages},
		{name: "keys-only", goal: 1, rows: 30_000, size: 200, clients: 1, repeats: 60, do: listKeys},
		{name: "count", goal: 1, rows: 200_000, size: 200, clients: 1, repeats: 60, do: countRows},
		{name: "range-overwritten", goal: 1, rows: txnPuts, size: smallValue, writes: 400, clients: 4, repeats: 5_000, do: listOrOverwrite},
	} {
		all = append(all, scenario{s.name, []string{tidal, etcd, release}, s.measure})
	}
	return all
}

func (s shape) measure(ctx context.Context, t *trial) error {
	c, err := startEtcdAPI(ctx, t)
	if err != nil {
		return err
	}
	defer c.close()
	if err = s.fill(ctx, c); err != nil {
		return err
	}
	if s.rows > 0 && s.writes == 0 {
		t.awaitIdle(ctx)
	}
	repeats := t.scaled(s.repeats)
	requests := load{clients: s.clients, do: func(ctx context.Context, n int) error { return s.do(ctx, c, n, s.rows) }}
	cpu, err := t.cpuDuring(ctx, func() error {
		_, failed := requests.count(ctx, repeats)
		return failed
	})
	if err != nil {
		return err
	}
	t.record("CPU for each, ms", cpu.Seconds()*1000/float64(repeats), atMost(s.goal).times(etcd))
	return nil
}

func (s shape) fill(ctx context.Context, c etcdClient) error {
	if s.rows == 0 {
		return nil
	}
	_, err := load{clients: 1, do: func(ctx context.Context, n int) error {
		return putRows(ctx, c.kv(n), s.size, func(i int) int { return (n*txnPuts + i) % s.rows })
	}}.count(ctx, s.rows/txnPuts*(1+s.writes))
	return err
}

// awaitIdle waits until the nodes use under a fifth of a core. The compactions after writes are not the cost of reads.
func (t *trial) awaitIdle(ctx context.Context) {
	const interval = 5 * time.Second
	for before := t.cpu(); sleep.For(ctx, interval); before = t.cpu() {
		// Three members of etcd take more than a twentieth of a slow core while they do nothing.
		if t.cpu()-before < interval/5 {
			return
		}
	}
}

// tenantPut returns the put of a row. Half of its value can be compressed.
func tenantPut(row, size int) *pb.PutRequest {
	value := append(randomValue(size/2), make([]byte, size/2)...)
	return &pb.PutRequest{Key: fmt.Appendf(nil, "/jobs/%02d/%08d", row%tenants, row), Value: value}
}

func putOf(size int) request {
	return func(ctx context.Context, c etcdClient, n, _ int) error {
		_, err := c.kv(n).Put(ctx, tenantPut(rand.IntN(keySpace), size))
		return err
	}
}

func putRows(ctx context.Context, kv pb.KVClient, size int, row func(i int) int) error {
	txn := &pb.TxnRequest{}
	for i := range txnPuts {
		txn.Success = append(txn.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: tenantPut(row(i), size)}})
	}
	_, err := kv.Txn(ctx, txn)
	return err
}

func putMany(ctx context.Context, c etcdClient, n, _ int) error {
	const part = keySpace / txnPuts // a transaction must not put a key twice
	return putRows(ctx, c.kv(n), smallValue, func(i int) int { return i*part + rand.IntN(part) })
}

// readJobs reads the tenants' rows from a key on, and fails unless so many are left.
func readJobs(ctx context.Context, kv pb.KVClient, q *pb.RangeRequest, left int) (*pb.RangeResponse, error) {
	q.RangeEnd = []byte("/jobs0")
	res, err := kv.Range(ctx, q, grpc.MaxCallRecvMsgSize(64<<20))
	if err == nil && res.GetCount() != int64(left) {
		err = fmt.Errorf("a range counts %d rows of %d", res.GetCount(), left)
	}
	return res, err
}

// listPages lists all rows at one revision, as Kubernetes does.
func listPages(ctx context.Context, c etcdClient, n, rows int) error {
	q := &pb.RangeRequest{Key: []byte("/jobs/"), Limit: pageRows}
	for rows > 0 {
		res, err := readJobs(ctx, c.kv(n), q, rows)
		if err != nil {
			return err
		}
		page := res.GetKvs()
		rows -= len(page)
		q.Key = append(page[len(page)-1].GetKey(), 0)
		q.Revision = res.GetHeader().GetRevision()
	}
	return nil
}

// listOrOverwrite overwrites all rows with one request in 50.
func listOrOverwrite(ctx context.Context, c etcdClient, n, rows int) error {
	if n%50 == 0 {
		return putRows(ctx, c.kv(n), smallValue, func(i int) int { return i })
	}
	return listPages(ctx, c, n, rows)
}

func listKeys(ctx context.Context, c etcdClient, n, rows int) error {
	_, err := readJobs(ctx, c.kv(n), &pb.RangeRequest{Key: []byte("/jobs/"), KeysOnly: true}, rows)
	return err
}

func countRows(ctx context.Context, c etcdClient, n, rows int) error {
	_, err := readJobs(ctx, c.kv(n), &pb.RangeRequest{Key: []byte("/jobs/"), CountOnly: true}, rows)
	return err
}
