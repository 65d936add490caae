package archive

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"tidal/node/backup"
)

// ReadOptions are the options of Verify and Prepare.
type ReadOptions struct {
	Identities Identities
	// Progress receives the bytes of a step that have been read.
	Progress func(step string, done, total int64)
	// Warn receives damage that another run makes up for.
	Warn func(message string)
}

// runReader reads the objects of one run.
type runReader struct {
	*storedRun

	o      ReadOptions
	buffer bytes.Buffer
	// The segments from the first on that are undamaged, and the time of the last of them:
	undamaged int
	good      time.Time
}

// readSegment calls begin with the header of the segment at an index, and then apply for each line. It returns the
// checksum of the object.
func (r *runReader) readSegment(ctx context.Context, i int, begin func(*header) error, apply func(*line) error) (sum string, end trailer, err error) {
	name := r.segments[i]
	if err = r.get(ctx, name.String(), &r.buffer); err != nil {
		return "", end, err
	}
	p, err := r.openSegment(name)
	if err == nil {
		err = begin(&p.header)
	}
	if err == nil {
		end, err = p.each(apply)
	}
	return checksum(r.buffer.Bytes()), end, r.blame(name.String(), err)
}

func (r *runReader) openSegment(name segmentName) (*segmentParser, error) {
	plain, err := r.o.Identities.Decrypt(bytes.NewReader(r.buffer.Bytes()))
	if err != nil {
		return nil, err
	}
	text, err := gzip.NewReader(plain)
	if err != nil {
		return nil, fmt.Errorf("it cannot be unpacked: %w", err)
	}
	p, err := newSegmentParser(text)
	if err == nil && (p.Run != r.name || p.Number != name.number || !p.Time.Equal(name.time)) {
		err = fmt.Errorf("it holds segment %d of run %.40q, of %s", p.Number, p.Run, p.Time.Format(time.RFC3339))
	}
	return p, err
}

// blame turns an error about the content of an object into a *DamageError.
func (r *runReader) blame(object string, err error) error {
	_, damage := errors.AsType[*DamageError](err)
	switch {
	case err == nil, damage, errors.Is(err, errTooEarly), errors.Is(err, ErrNoRoom), errors.Is(err, backup.ErrNoRoom), errors.Is(err, context.Canceled):
		return err
	case errors.Is(err, ErrEncrypted), errors.Is(err, ErrNewer), errors.Is(err, backup.ErrNewer), errors.Is(err, ErrWrongIdentity) && r.good.IsZero():
		return fmt.Errorf("%s: %w", r.nameOf(object), err)
	}
	return r.damaged(object, err)
}

// foldSegments applies the segments up to the fold's target.
func (r *runReader) foldSegments(ctx context.Context, f *fold) error {
	_, previous, err := r.readManifest(ctx)
	if err != nil {
		return err
	}
	var read, total int64
	for _, name := range r.segments {
		if !f.target.isAfter(name.time.Add(-hintAge), 0) {
			total += r.sizes[name.String()]
		}
	}
	for i, name := range r.segments {
		if err = r.checkNumber(i); err != nil {
			return err
		}
		seal := false
		previous, _, err = r.readSegment(ctx, i, func(h *header) error {
			seal = h.Seal
			f.beginSegment(h)
			return r.checkPrevious(i, h.Previous == previous)
		}, f.apply)
		if err != nil {
			return err
		}
		r.undamaged, r.good, read = i+1, name.time, read+r.sizes[name.String()]
		r.o.Progress("segments", read, max(read, total))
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

// readCopy passes the plain content of a copy to open, which must read all of it.
func (r *runReader) readCopy(ctx context.Context, c *tableCopy, open func(context.Context, string, io.Reader) (*backup.File, error)) (*backup.File, error) {
	var read, total int64
	for _, p := range c.Parts {
		total += p.Size
	}
	r.buffer.Reset()
	parts := &partReader{parts: c.Parts, buffer: &r.buffer, load: func(p part, into *bytes.Buffer) error {
		r.o.Progress("rows", read, total)
		read += p.Size
		return r.getPart(ctx, p, into)
	}}
	var file *backup.File
	plain, err := r.o.Identities.Decrypt(parts)
	if err == nil {
		file, err = open(ctx, r.nameOf(c.Parts[0].Name), plain)
	}
	if parts.err != nil {
		return nil, parts.err
	}
	return file, r.blame(c.Parts[0].Name, err)
}

// Verify reads every object. The status has any damage, and the periods that can be restored in spite of it.
func (a *Archive) Verify(ctx context.Context, o ReadOptions) (Status, error) {
	return a.describe(ctx, func(r *storedRun, s *RunStatus) error {
		reader := &runReader{storedRun: r, o: o}
		reader.o.Progress = func(step string, done, total int64) { o.Progress("run "+r.name+": "+step, done, total) }
		f := newFold(Target{})
		err := reader.verify(ctx, f)
		s.Losses = f.losses
		damage, damaged := errors.AsType[*DamageError](err)
		if !damaged {
			return err
		}
		s.Damage, s.To = damage.Error(), reader.good
		if s.stored.After(reader.good) {
			s.stored = reader.good
		}
		return nil
	})
}

func (r *runReader) verify(ctx context.Context, f *fold) error {
	damage := r.foldSegments(ctx, f)
	for i, c := range f.copies {
		if _, err := r.readCopy(ctx, c, backup.Verify); err != nil {
			r.loseCopy(c, i == 0)
			return err
		}
	}
	return damage
}

// loseCopy moves the last good time before a copy that is damaged.
func (r *runReader) loseCopy(c *tableCopy, isBase bool) {
	for _, t := range c.Tables {
		if before := t.Time.Truncate(time.Millisecond).Add(-time.Millisecond); before.Before(r.good) {
			r.good = before
		}
	}
	if isBase || r.good.Before(r.from()) {
		r.good = time.Time{}
	}
}
