package store

import (
	"errors"
	"runtime"
	"slices"
	"time"
)

const (
	// Pebble doubles a batch's buffer in one step, which takes half a second for 128 MiB on a busy machine, and holds the
	// garbage collector up. From slowGrowth the batch does it instead.
	slowGrowth = 8 << 20
	// recordBytes bounds what a change takes besides its key and value.
	recordBytes = 32
	copyBytes   = 1 << 20
	growthPoll  = time.Millisecond
)

// makeRoom reports a change of a size to the meter, and whether the batch is still usable.
func (b *Batch) makeRoom(bytes int) bool {
	if !b.spend(bytes) || b.meter == nil || b.b.Len() < slowGrowth {
		return b.err == nil
	}
	data := b.b.Repr()
	needed := len(data) + bytes + recordBytes
	if needed > cap(data) {
		b.grow(data, 2*needed)
	}
	return b.err == nil
}

// grow moves the batch's data to a buffer of a size. Another goroutine does that, so that the meter can suspend this one.
func (b *Batch) grow(data []byte, size int) {
	b.growingFrom = len(data)
	defer func() { b.growingFrom = 0 }()
	grown := make(chan error)
	go func() {
		larger := make([]byte, 0, size)
		for part := range slices.Chunk(data, copyBytes) {
			larger = append(larger, part...)
			runtime.Gosched() // a copy cannot be preempted, and the garbage collector would stop all others until its end
		}
		grown <- b.b.SetRepr(larger)
	}()
	poll := time.NewTicker(growthPoll)
	defer poll.Stop()
	for {
		if b.err = b.meter(0); b.err != nil {
			b.err = errors.Join(b.err, <-grown)
			return
		}
		select {
		case b.err = <-grown:
			return
		case <-poll.C:
		}
	}
}
