package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/klauspost/compress/gzip"

	"tidal/node/backup"
	"tidal/node/kit/readahead"
)

// ReadOptions are the options of Verify and Prepare.
type ReadOptions struct {
	Identities Identities
	// Progress is called with the number of bytes that a step has read so far, and its total.
	Progress func(step string, done, total int64)
	// Warn is called for problems that do not end the operation, such as damage in a run that
	// another run can replace.
	Warn func(message string)
}

// runReader reads the objects of one run.
type runReader struct {
	*storedRun

	o      ReadOptions
	atEdge bool // the target is a time outside the segments; see checkEdge
	// undamaged is the number of segments, from the first on, that have been read without damage.
	// lastGoodTime is the last moment that they can restore.
	undamaged    int
	lastGoodTime time.Time
}

// readSegment calls begin with the header of a segment, and then apply for each line.
func (r *runReader) readSegment(name segmentName, content []byte, begin func(*header) error, apply func(*line) error) (end trailer, _ error) {
	text, err := r.unpackSegment(content)
	if err != nil {
		return end, r.classifyError(name.String(), err)
	}
	defer text.Stop()

	p, err := newSegmentParser(text)
	if err == nil && (p.Run != r.name || p.Number != name.number || !p.Time.Equal(name.time)) {
		err = fmt.Errorf("it holds segment %d of run %.40q, of %s", p.Number, p.Run, p.Time.Format(time.RFC3339))
	}
	if err == nil {
		err = begin(&p.header)
	}
	if err == nil {
		end, err = p.each(apply)
	}
	return end, r.classifyError(name.String(), err)
}

// unpackSegment decrypts and decompresses a segment while the caller parses it.
func (r *runReader) unpackSegment(content []byte) (*readahead.Reader, error) {
	plain, err := r.o.Identities.Decrypt(bytes.NewReader(content))
	if err != nil {
		return nil, err
	}

	text, err := gzip.NewReader(plain)
	if err != nil {
		return nil, fmt.Errorf("it cannot be unpacked: %w", err)
	}
	return readahead.Start(text), nil
}

// classifyError turns an error about the content of an object into a *DamageError. Errors with
// another cause, such as a missing key or a full local disk, are not reported as damage.
func (r *runReader) classifyError(object string, err error) error {
	if err == nil {
		return nil
	}
	// A key that has already decrypted a segment of this run is the right one, so a later mismatch
	// is damage.
	wrongKey := errors.Is(err, ErrWrongIdentity) && r.lastGoodTime.IsZero()
	switch {
	case errors.Is(err, backup.ErrNoRoom):
		return noRoom(err)
	case isDamage(err), errors.Is(err, errNotInRun), errors.Is(err, ErrNoRoom), errors.Is(err, context.Canceled):
		return err
	case wrongKey && len(r.manifest.Keys) > 0:
		return fmt.Errorf("%s: %w, which begins with %s", r.nameOf(object), err, strings.Join(r.manifest.Keys, " or "))
	case errors.Is(err, ErrEncrypted), errors.Is(err, ErrNewer), errors.Is(err, backup.ErrNewer), wrongKey:
		return fmt.Errorf("%s: %w", r.nameOf(object), err)
	}
	return r.damaged(object, err)
}

// foldSegments applies the segments up to the fold's target.
func (r *runReader) foldSegments(ctx context.Context, f *fold) error {
	if r.problem != nil {
		return r.problem
	}

	previous := r.manifestSum
	objects := &fetcher{run: r.storedRun}
	defer objects.stop()
	var read, total int64
	for _, name := range r.segments {
		objects.waiting = append(objects.waiting, name.String())
		if !f.target.isAfter(name.time.Add(-hintAge), 0) {
			total += r.sizes[name.String()]
		}
	}

	for i, name := range r.segments {
		if err := r.checkSegment(i); err != nil {
			return err
		}
		object, err := objects.next(ctx)
		if err != nil {
			return err
		}

		seal := false
		_, err = r.readSegment(name, object.content, func(h *header) error {
			seal = h.Seal
			f.beginSegment(h)
			return r.checkPrevious(i, h.Previous == previous)
		}, f.apply)
		if err != nil {
			return err
		}

		previous = object.checksum
		r.undamaged = i + 1
		r.lastGoodTime = name.time
		read += r.sizes[name.String()]
		r.o.Progress("segments", read, max(read, total))

		// A seal is empty and proves only that its predecessor exists, so it moves no table's time forward.
		if !seal && f.endSegment() {
			break
		}
	}
	return nil
}

func (r *runReader) checkPrevious(i int, matches bool) error {
	switch {
	case matches:
		return nil
	case i == 0:
		return r.damaged(manifestName, errors.New("its checksum is not the one in the first segment"))
	}
	return errors.New("it does not follow the segment before it")
}

// opener reads a backup file to its end. It is backup.OpenStream or backup.Verify.
type opener func(context.Context, string, io.Reader) (*backup.File, error)

// readCopies decrypts each of the copies and passes its content to the function open. It then calls
// the function use with the resulting file.
func (r *runReader) readCopies(ctx context.Context, copies []*tableCopy, open opener, use func(*tableCopy, *backup.File)) error {
	objects := &fetcher{run: r.storedRun}
	defer objects.stop()
	var read, total int64
	for _, c := range copies {
		for _, p := range c.Parts {
			objects.waiting = append(objects.waiting, p.Name)
			total += p.Size
		}
	}
	load := func(p part) ([]byte, error) {
		r.o.Progress("rows", read, total)
		read += p.Size
		object, err := objects.next(ctx)
		if err != nil {
			return nil, err
		}
		return object.content, r.checkPart(p, object)
	}
	for _, c := range copies {
		file, err := r.readCopy(ctx, c, &partReader{parts: c.Parts, load: load}, open)
		if err != nil {
			r.loseCopy(c)
			return err
		}
		use(c, file)
	}
	return nil
}

func (r *runReader) readCopy(ctx context.Context, c *tableCopy, parts *partReader, open opener) (*backup.File, error) {
	var file *backup.File
	plain, err := r.o.Identities.Decrypt(parts)
	if err == nil {
		file, err = open(ctx, r.nameOf(c.Parts[0].Name), plain)
	}
	if parts.err != nil {
		return nil, parts.err
	}
	return file, r.classifyError(c.Parts[0].Name, err)
}

// loseCopy handles a damaged copy by setting lastGoodTime back to just before the copy was taken.
// If the copy is the base, no moment of the run can be restored.
func (r *runReader) loseCopy(c *tableCopy) {
	for _, t := range c.Tables {
		if before := t.Time.Truncate(time.Millisecond).Add(-time.Millisecond); before.Before(r.lastGoodTime) {
			r.lastGoodTime = before
		}
	}
	if strings.HasPrefix(c.Parts[0].Name, baseStem) || r.lastGoodTime.Before(r.from()) {
		r.lastGoodTime = time.Time{}
	}
}
