package bootstrap

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// leaderless is a cluster that has formed and cannot admit a node yet.
type leaderless struct{}

func (leaderless) CallAddress(ctx context.Context, _ string, _ wire.Method, _ []byte) (wire.Hello, []byte, error) {
	<-ctx.Done()
	return wire.Hello{}, nil, ctx.Err()
}

// TestProposalEndsJoin: a node that becomes a founder does not wait for its request for admission.
func TestProposalEndsJoin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db, err := store.Open("db", store.Options{FS: vfs.NewMem()})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = db.Close() }()
		bs := New(Options{Node: "b", Join: []string{"https://a"}, DB: db, Net: leaderless{}, Log: slog.New(slog.DiscardHandler)})
		time.AfterFunc(time.Second, func() {
			if err := bs.becomeMember(&wire.Formation{Members: []wire.Founder{{Node: "a"}, {Node: "b"}}}, 0); err != nil {
				t.Error(err)
			}
		})
		begun := time.Now()
		if err := bs.Run(t.Context()); err != nil || time.Since(begun) != time.Second || bs.Waiting() != "" {
			t.Errorf("after %v: %v, waiting for %q", time.Since(begun), err, bs.Waiting())
		}
	})
}
