package peer_test

import (
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/raft/peer"
	"tidal/node/kit/progress"
)

func TestLargeFramesPassASlowLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 1_000_000 // takes 10 s each way
		f := newMemNetwork()
		a := f.start(t, "a", 1, func(o *peer.Options) { o.Dial = new(inmemory.SlowLink).Over(t, f.dial) })
		defer a.stop()
		b := f.start(t, "b", 1)
		defer b.stop()
		join(a, b)
		ctx, cancel := progress.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		if reply, err := a.Call(ctx, "b", wire.MethodForward, make([]byte, size)); len(reply) < size {
			t.Errorf("the reply has %d bytes: %v", len(reply), err)
		}
	})
}
