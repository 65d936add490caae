package archive

import (
	"bytes"
	"context"
	"slices"
)

const (
	// A reader fetches up to fetchers objects at a time. Their total size is limited to aheadBytes,
	// except that a larger object can be fetched alone.
	fetchers   = 32
	aheadBytes = 2 * partBytes
)

// fetcher reads objects of a run in a given order, ahead of their use. It is used by one goroutine,
// and must be stopped.
type fetcher struct {
	run     *storedRun
	waiting []string
	ahead   []*fetch
	bytes   int64 // the total size of the objects in ahead
}

type fetch struct {
	size   int64
	cancel context.CancelFunc
	done   chan struct{}
	object fetchedObject
	err    error
}

// fetchedObject has its checksum already, because the goroutines of a fetcher have time to compute it.
type fetchedObject struct {
	content  []byte
	checksum string
}

func (f *fetcher) next(ctx context.Context) (fetchedObject, error) {
	for len(f.waiting) > 0 && len(f.ahead) < fetchers {
		name := f.waiting[0]
		if len(f.ahead) > 0 && f.bytes+f.run.sizes[name] > aheadBytes {
			break
		}
		f.start(ctx, name)
		f.waiting = f.waiting[1:]
	}
	first := f.ahead[0]
	f.ahead = slices.Delete(f.ahead, 0, 1)
	<-first.done
	f.bytes -= first.size
	return first.object, first.err
}

func (f *fetcher) start(ctx context.Context, name string) {
	ctx, cancel := context.WithCancel(ctx)
	started := &fetch{size: f.run.sizes[name], cancel: cancel, done: make(chan struct{})}
	f.ahead = append(f.ahead, started)
	f.bytes += started.size

	go func() { // next or stop waits for it
		defer close(started.done)
		defer cancel()

		var content bytes.Buffer
		content.Grow(int(min(max(started.size, 0), maxObject)) + bytes.MinRead)
		started.err = f.run.get(ctx, name, &content)
		started.object = fetchedObject{content: content.Bytes(), checksum: checksum(content.Bytes())}
	}()
}

func (f *fetcher) stop() {
	for _, object := range f.ahead {
		object.cancel()
	}
	for _, object := range f.ahead {
		<-object.done
	}
}
