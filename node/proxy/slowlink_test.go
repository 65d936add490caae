//go:build unix

package proxy_test

import (
	"strings"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"golang.org/x/sync/errgroup"

	"tidal/cmd/tidal/e2e/inmemory"
)

const megabyte = 1_000_000

func TestWatchOnASlowLinkPassesALargeValue(t *testing.T) {
	withProxyOver(t, &inmemory.SlowLink{}, func(f *fixture) {
		stream := f.watch("config")
		f.check(f.put(f.direct, "other", strings.Repeat("x", megabyte)))
		f.check(f.put(f.direct, "config", "next"))
		f.expectEvent(stream, "next")
	})
}

func TestSlowWriteThatIsCutInBothDirectionsIsAppliedOnceAndCostsNoLease(t *testing.T) {
	withProxyOver(t, &inmemory.SlowLink{}, func(f *fixture) {
		session, err := f.rows.NewSession(f.Context(), table, 5*time.Second)
		f.check(err)
		defer session.Close(f.Context())
		held, cancel := session.Context(f.Context())
		defer cancel()
		f.check(f.put(f.direct, "k", strings.Repeat("x", megabyte)))
		f.link.Up.Cuts.Store(1)
		f.link.Down.Cuts.Store(1)
		kv := pb.NewKVClient(f.etcd)
		put, err := kv.Put(held, &pb.PutRequest{Key: []byte("k"), Value: make([]byte, megabyte), PrevKv: true})
		f.check(err)
		if f.link.Up.Cuts.Load() > 0 || f.link.Down.Cuts.Load() > 0 {
			f.Error("a direction was not cut")
		}
		got, err := kv.Range(held, &pb.RangeRequest{Key: []byte("k")})
		f.check(err)
		if before, after := put.GetPrevKv().GetVersion(), got.GetKvs()[0].GetVersion(); before != 1 || after != 2 {
			f.Errorf("the row's version went from %d to %d", before, after)
		}
	})
}

func TestRequestsWaitBehindSlowTransfers(t *testing.T) {
	withProxyOver(t, &inmemory.SlowLink{}, func(f *fixture) {
		f.check(f.put(f.direct, "k", strings.Repeat("x", 10_000)))
		var reads errgroup.Group
		for range maxRequests + 10 {
			reads.Go(func() error {
				_, err := pb.NewKVClient(f.etcd).Range(f.Context(), &pb.RangeRequest{Key: []byte("k")})
				return err
			})
		}
		f.check(reads.Wait())
	})
}
