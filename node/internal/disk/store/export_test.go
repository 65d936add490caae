package store

import "runtime"

// AwaitSample waits until WatchLoad has begun each sample that the writes so far have asked for.
func (d *DB) AwaitSample() {
	for d.load.unsampled.Load() >= sampleBytes {
		runtime.Gosched()
	}
}
