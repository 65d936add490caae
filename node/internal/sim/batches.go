package sim

import (
	"fmt"
	"math/rand/v2"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// maxChanges is the maximum number of changes in a batch.
const maxChanges = 6

// batches turns a share of the requests into multi-row writes and reads, in two of three runs. It has its
// own random stream, so it does not affect the other runs.
type batches struct {
	rng   *rand.Rand
	share float64
}

func newBatches(w *world) *batches {
	rng := rand.New(rand.NewPCG(w.o.Seed, 2)) //nolint:gosec // runs repeat
	share := [...]float64{0, 0.15, 0.5}[rng.IntN(3)]
	if share == 0 {
		return nil
	}
	return &batches{rng, share}
}

// draw reports whether the next request covers several rows.
func (b *batches) draw() bool { return b != nil && b.rng.Float64() < b.share }

// read may turn a read into a scan of all rows.
func (b *batches) read(o *op) {
	if !b.draw() {
		return
	}
	o.keys = make([]string, rowCount)
	for i := range o.keys {
		o.keys[i] = keyOf(i)
	}
}

// write may turn a write into a batch that begins with it. A batch can change a row more than once.
func (b *batches) write(o *op) {
	if !b.draw() {
		return
	}
	c := &o.command
	list := []api.Change{{Key: c.Key, Value: c.Value}}
	for i := range b.rng.IntN(maxChanges) {
		list = append(list, api.Change{
			Key:    keyOf(b.rng.IntN(rowCount)),
			Value:  fmt.Appendf(nil, "%d.%d of client %d", o.c.count, i+2, o.c.number),
			Delete: b.rng.IntN(4) == 0,
		})
	}
	c.Op, c.Key, c.Value = api.OpBatch, "", wire.AppendChanges(nil, list)
}

func keyOf(i int) string { return fmt.Sprintf("key-%d", i) }
