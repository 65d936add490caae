package sim

import (
	"math/rand/v2"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// disk is a crashable in-memory file system. At an armed crash point it saves the image that a crash would
// leave. The node keeps running until its step ends, and the simulator discards everything after the crash
// point.
type disk struct {
	vfs.FS
	mem *vfs.MemFS

	mu struct {
		sync.Mutex
		point *crashPoint
		image *vfs.MemFS
	}
}

// crashPoint places a crash at the next sync or after a number of written bytes. Counting calls would not
// be deterministic, since pebble splits the same bytes differently from run to run.
type crashPoint struct {
	bytes  int
	atSync bool // crash before the next sync, and ignore bytes
	synced bool // only synced data survives; otherwise all written data does
}

func newDisk(mem *vfs.MemFS) *disk { return &disk{FS: mem, mem: mem} }

// arm sets a crash point.
func (d *disk) arm(p crashPoint) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.point = &p
}

// disarm removes a crash point that was not reached.
func (d *disk) disarm() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.point = nil
}

// image returns the disk's contents at the crash point, or nil if it was not reached.
func (d *disk) image() *vfs.MemFS {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.mu.image
}

// crash returns the image of a crash at this moment. Either all unsynced blocks survive or none: pebble
// picks a subset in map order, which is not reproducible. Torn writes cover the partial cases.
func (d *disk) crash(synced bool) *vfs.MemFS {
	cfg := vfs.CrashCloneCfg{}
	if !synced {
		cfg = vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))} //nolint:gosec // no draw matters
	}
	return d.mem.CrashClone(cfg)
}

// beforeWrite accounts for a write of n bytes. If the crash point lies within it, it returns the bytes
// before the crash, and the point.
func (d *disk) beforeWrite(n int) (cut int, p *crashPoint) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p = d.mu.point
	switch {
	case p == nil || p.atSync:
		return n, nil
	case p.bytes >= n:
		p.bytes -= n
		return n, nil
	}
	d.mu.point = nil
	return p.bytes, p
}

// beforeSync returns the crash point if it is set at the next sync.
func (d *disk) beforeSync() *crashPoint {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.mu.point
	if p == nil || !p.atSync {
		return nil
	}
	d.mu.point = nil
	return p
}

func (d *disk) setImage(image *vfs.MemFS) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mu.image = image
}

// Create implements vfs.FS.
func (d *disk) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return d.wrap(d.FS.Create(name, c))
}

// OpenReadWrite implements vfs.FS.
func (d *disk) OpenReadWrite(name string, c vfs.DiskWriteCategory, o ...vfs.OpenOption) (vfs.File, error) {
	return d.wrap(d.FS.OpenReadWrite(name, c, o...))
}

// ReuseForWrite implements vfs.FS.
func (d *disk) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	return d.wrap(d.FS.ReuseForWrite(from, to, c))
}

func (d *disk) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil {
		return nil, err
	}
	return &file{File: f, disk: d}, nil
}

// file is a file that may crash its disk.
type file struct {
	vfs.File
	disk *disk
}

// Write implements vfs.File.
func (f *file) Write(p []byte) (int, error) {
	cut, point := f.disk.beforeWrite(len(p))
	n, err := f.File.Write(p[:cut])
	if err != nil || point == nil {
		return n, err
	}
	f.disk.setImage(f.disk.crash(point.synced))
	m, err := f.File.Write(p[cut:])
	return n + m, err
}

// WriteAt implements vfs.File. It tears the payloads of sideloaded entries, the only writes that are not at offset 0.
func (f *file) WriteAt(p []byte, offset int64) (int, error) {
	if offset == 0 {
		return f.File.WriteAt(p, offset)
	}
	if cut, point := f.disk.beforeWrite(len(p)); point != nil {
		if _, err := f.File.WriteAt(p[:cut], offset); err != nil {
			return 0, err
		}
		f.disk.setImage(f.disk.crash(point.synced))
	}
	return f.File.WriteAt(p, offset)
}

// Sync implements vfs.File.
func (f *file) Sync() error {
	f.crashBefore()
	return f.File.Sync()
}

// SyncData implements vfs.File.
func (f *file) SyncData() error {
	f.crashBefore()
	return f.File.SyncData()
}

func (f *file) crashBefore() {
	if point := f.disk.beforeSync(); point != nil {
		f.disk.setImage(f.disk.crash(point.synced))
	}
}
