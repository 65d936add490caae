package store

import (
	"context"
	"sync/atomic"
	"time"
)

// Load is the level of the flush and compaction backlog.
type Load int32

// Load levels. They apply backpressure before pebble stalls writes at stopMemtables or stopSublevels.
const (
	LoadLight Load = iota
	LoadBusy       // large writes should wait
	LoadHeavy      // admit no new work
	LoadFull       // the next batch might stall
)

// Thresholds for unflushed memtable bytes and for L0 sublevels, which flushes add and compactions remove.
const (
	memtableBytes  = 16 << 20
	busyBytes      = 3 * memtableBytes
	heavyBytes     = 5 * memtableBytes
	fullBytes      = 7 * memtableBytes
	stopMemtables  = 11
	busySublevels  = 10
	heavySublevels = 20
	fullSublevels  = 26
	stopSublevels  = 32

	sampleInterval = 20 * time.Millisecond // sampling interval while the load is not light
	sampleBytes    = 1 << 20               // bytes written between samples while the load is light
	syncInterval   = 10 * time.Second      // interval of backgroundSync
)

// load is the gauge of a database's load. A separate goroutine samples it, because reading pebble's metrics can block.
type load struct {
	unsampled atomic.Int64 // bytes written since the last sample began
	sampled   atomic.Int32 // result of the last sample
	wake      chan struct{}
}

func (l *load) wrote(bytes int) {
	if n := l.unsampled.Add(int64(bytes)); n >= sampleBytes && n-int64(bytes) < sampleBytes {
		select {
		case l.wake <- struct{}{}:
		default:
		}
	}
}

// Load returns the current load level without blocking. A large volume of writes since the last sample also counts as
// load.
func (d *DB) Load() Load {
	seen := Load(d.load.sampled.Load())
	switch n := d.load.unsampled.Load(); {
	case n >= fullBytes-heavyBytes:
		return LoadFull
	case n >= memtableBytes:
		return max(seen, LoadHeavy)
	case d.pacer.yields():
		return max(seen, LoadBusy)
	}
	return seen
}

// WatchLoad samples the load until ctx ends, and calls eased when it drops. It also runs the periodic background sync.
func (d *DB) WatchLoad(ctx context.Context, eased func()) error {
	t := time.NewTicker(sampleInterval)
	notes := time.NewTicker(syncInterval)
	t.Stop()
	defer t.Stop()
	defer notes.Stop()
	var sampled time.Time
	for was := LoadLight; ; {
		select {
		case <-ctx.Done():
			return nil
		case <-notes.C:
			if err := d.backgroundSync(); err != nil {
				return err
			}
			continue
		case <-d.load.wake:
		case <-t.C:
		}
		d.load.unsampled.Store(0)
		now := d.measure()
		d.load.sampled.Store(int32(now))
		d.pacer.heavy.Store(now >= LoadHeavy)
		if now > LoadLight {
			d.pacer.scheduler.release()
		}
		if now > LoadLight || time.Since(sampled) < calmInterval {
			d.pacer.busyAt.Store(new(time.Now()))
		}
		sampled = time.Now()
		switch {
		case now < was:
			eased()
			if now == LoadLight {
				t.Stop()
			}
		case was == LoadLight && now > was:
			t.Reset(sampleInterval)
		}
		was = now
	}
}

// measure derives the load from pebble's metrics.
func (d *DB) measure() Load {
	m := d.db.Metrics()
	deep := int(m.Levels[0].Sublevels)
	switch {
	case m.MemTable.Size >= fullBytes || deep >= fullSublevels:
		return LoadFull
	case m.MemTable.Size >= heavyBytes || deep >= heavySublevels:
		return LoadHeavy
	case m.MemTable.Size >= busyBytes || deep >= busySublevels:
		return LoadBusy
	}
	return LoadLight
}
