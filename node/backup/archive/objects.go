package archive

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"time"

	"tidal/node/backup/bucket"
	"tidal/node/kit/sleep"
)

const (
	// partBytes is the size of a backup's parts, and about that of the largest segment.
	partBytes = 16 << 20
	// maxObject is the size of the largest object that a reader loads. It is well above partBytes,
	// because a segment can exceed that size: log pages that were requested before it became full
	// are still added, and it also holds the settings.
	maxObject = 256 << 20

	objectTimeout = 5 * time.Minute // for one transfer
	retryPause    = time.Second
	readAttempts  = 4
	// firstPatience is the time for which the upload of a backup's first part is retried. It is short,
	// because giving up at that point loses little work.
	firstPatience = 5 * time.Second
)

// DamageError reports an object that is missing, or is not the one that was written.
type DamageError struct {
	Object string
	Err    error
}

func (e *DamageError) Error() string { return e.Object + ": " + e.Err.Error() }
func (e *DamageError) Unwrap() error { return e.Err }

func isDamage(err error) bool {
	_, damage := errors.AsType[*DamageError](err)
	return damage
}

var errMissing = errors.New("the object is missing")

// folder is a path in a store, which holds the objects of a run or of a cluster.
type folder struct {
	store bucket.Store
	path  string
}

func (f folder) nameOf(object string) string { return path.Join(f.path, object) }

func (f folder) damaged(object string, err error) error {
	return &DamageError{Object: f.nameOf(object), Err: err}
}

// put stores an object, and also succeeds if the object already exists. Only one process writes a
// run, so an existing object of a run comes from an earlier attempt whose response was lost.
// Several archivers may store the same incident, but its content is always the same.
func (f folder) put(ctx context.Context, object string, content []byte) error {
	ctx, cancel := context.WithTimeout(ctx, objectTimeout)
	defer cancel()
	err := f.store.Put(ctx, f.nameOf(object), bytes.NewReader(content), int64(len(content)))
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// putPatiently is like put, but retries for the duration of patience while the bucket is unavailable.
func (f folder) putPatiently(ctx context.Context, object string, content []byte, patience time.Duration) error {
	for end := time.Now().Add(patience); ; {
		err := f.put(ctx, object, content)
		if err == nil {
			return nil
		}
		if errors.Is(err, bucket.ErrRefused) || time.Now().After(end) {
			return err
		}
		if !sleep.For(ctx, retryPause) {
			return err
		}
	}
}

// get reads an object into a buffer.
func (f folder) get(ctx context.Context, object string, into *bytes.Buffer) error {
	for attempt := 1; ; attempt++ {
		err := f.getOnce(ctx, object, into)
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return f.damaged(object, errMissing)
		case into.Len() > maxObject:
			return f.damaged(object, fmt.Errorf("it has more than %d MiB", maxObject>>20))
		case err == nil:
			return nil
		case errors.Is(err, bucket.ErrRefused), errors.Is(err, fs.ErrPermission):
			return err
		}
		if attempt == readAttempts || !sleep.For(ctx, retryPause) {
			return err
		}
	}
}

func (f folder) list(ctx context.Context) ([]bucket.Entry, error) {
	ctx, cancel := context.WithTimeout(ctx, objectTimeout)
	defer cancel()
	return f.store.List(ctx, f.path)
}

// isGone reports whether the store says that an object does not exist.
func (f folder) isGone(ctx context.Context, object string) bool {
	return errors.Is(f.getOnce(ctx, object, new(bytes.Buffer)), fs.ErrNotExist)
}

func (f folder) getOnce(ctx context.Context, object string, into *bytes.Buffer) error {
	into.Reset()
	if ctx.Err() != nil {
		return ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, objectTimeout)
	defer cancel()
	body, err := f.store.Get(ctx, f.nameOf(object))
	if err != nil {
		return err
	}
	_, err = into.ReadFrom(io.LimitReader(body, maxObject+1))
	return errors.Join(err, body.Close())
}

func checksum(content []byte) string {
	sum := sha256.Sum256(content)
	return hex.EncodeToString(sum[:])
}

// part is a piece of a backup file.
type part struct {
	Name   string `json:"name"`
	Size   int64  `json:"size"`
	SHA256 string `json:"sha256"` // the checksum of the stored bytes, after any encryption
}

// partWriter cuts a stream into parts.
type partWriter struct {
	buffer []byte
	parts  []part
	store  func(number int, content []byte) (name string, _ error)
}

func (w *partWriter) Write(p []byte) (n int, _ error) {
	for n < len(p) {
		piece := p[n:min(len(p), n+partBytes-len(w.buffer))]
		w.buffer = append(w.buffer, piece...)
		n = n + len(piece)
		if len(w.buffer) < partBytes {
			break
		}
		if err := w.flush(); err != nil {
			return n, err
		}
	}
	return n, nil
}

func (w *partWriter) flush() error {
	if len(w.buffer) == 0 {
		return nil
	}
	name, err := w.store(len(w.parts)+1, w.buffer)
	if err == nil {
		w.parts = append(w.parts, part{Name: name, Size: int64(len(w.buffer)), SHA256: checksum(w.buffer)})
		w.buffer = w.buffer[:0]
	}
	return err
}

// partReader reads a sequence of parts as one stream. It verifies each part completely before it
// returns any of its bytes.
type partReader struct {
	parts  []part
	buffer bytes.Reader
	load   func(p part) ([]byte, error)
	err    error
}

func (r *partReader) Read(p []byte) (int, error) {
	for r.err == nil && r.buffer.Len() == 0 && len(r.parts) > 0 {
		var content []byte
		content, r.err = r.load(r.parts[0])
		r.buffer.Reset(content)
		r.parts = r.parts[1:]
	}
	if r.err != nil {
		return 0, r.err
	}
	return r.buffer.Read(p)
}

func (f folder) checkPart(p part, object fetchedObject) error {
	switch {
	case int64(len(object.content)) != p.Size:
		return f.damaged(p.Name, fmt.Errorf("it has %d bytes instead of %d", len(object.content), p.Size))
	case object.checksum != p.SHA256:
		return f.damaged(p.Name, errors.New("its checksum is wrong"))
	}
	return nil
}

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
