package archive

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"tidal/node/backup"
)

// segmentChain numbers the segments of a run, links each to the checksum of the one before it, and
// stores them in order. At most one finished segment waits for the bucket.
type segmentChain struct {
	*runScope

	reporter *reporter

	last     segmentName // the last segment that was built
	pending  []byte      // the content of the last segment, until it is stored
	previous string      // the checksum of the last segment
	behind   []lag       // the tables that are behind in the last segment, the furthest first
	end      trailer
	// lastHadChanges means that the last segment holds changes. Another segment must then follow,
	// or a reader could not detect the loss of this one.
	lastHadChanges bool
	lastWasFull    bool

	// idleUntil is the time of the latest round that found nothing to store. It is zero if there
	// was no such round since the last segment.
	idleUntil time.Time
	// settingsSum is the checksum of the settings that were last written to a segment.
	settingsSum string
}

// beginAfter links the first segment to the content of the manifest.
func (c *segmentChain) beginAfter(manifestContent []byte) { c.previous = checksum(manifestContent) }

// begin starts the next segment. It writes the settings into it, unless they are nil or unchanged.
func (c *segmentChain) begin(at time.Time, neededFormat int, settings *Settings) (*segmentWriter, error) {
	h := header{
		Format:   neededFormat,
		Run:      c.name,
		Number:   c.last.number + 1,
		Time:     at,
		Previous: c.previous,
		Idle:     c.idleUntil,
	}
	w, err := newSegmentWriter(h, c.a.o.Recipients)
	if err != nil || settings == nil {
		return w, err
	}
	content, err := json.Marshal(settings)
	if err == nil && checksum(content) != c.settingsSum {
		w.add(line{Settings: settings})
		w.settingsSum = checksum(content)
	}
	return w, err
}

// store finishes the segment w and uploads it. It discards w instead if w has nothing new, the
// previous segment is recent, and the round is not thorough.
func (c *segmentChain) store(ctx context.Context, w *segmentWriter, v *survey, behind []lag, highest int64) error {
	hasChanges := w.lines > 0

	// A segment with changes always gets a successor, even an empty one, because the chain of checksums cannot show
	// that its last link is missing.
	saysNothingNew := !hasChanges && !c.lastHadChanges && slices.Equal(behind, c.behind)
	isDue := v.thorough || v.time.Sub(c.last.time) >= heartbeat
	if saysNothingNew && !isDue {
		c.idleUntil = v.time
		return nil
	}

	for _, l := range behind {
		w.add(line{Behind: &backup.Gap{Table: l.Table, Reason: l.Cause}})
	}

	name := segmentName{
		number:    c.last.number + 1,
		time:      v.time,
		partial:   len(behind) > 0,
		extension: c.a.o.Recipients.extension(),
	}

	if w.settingsSum != "" {
		c.settingsSum = w.settingsSum
		c.end.Settings = name.number
	}
	c.end.Highest = highest
	c.idleUntil = time.Time{}
	c.lastHadChanges = hasChanges
	c.lastWasFull = w.full()
	c.behind = behind
	return c.finishSegment(ctx, name, w)
}

// seal stores an empty segment with the same time as the previous segment, so that a reader can
// notice if the previous segment is lost. If last is set, the new segment also marks the end of the
// run, and the call is safe to repeat.
func (c *segmentChain) seal(ctx context.Context, last bool) error {
	if err := c.flush(ctx); err != nil || c.last.last {
		return err
	}
	name := c.last
	name.number++
	name.last = last
	h := header{Run: c.name, Number: name.number, Time: name.time, Previous: c.previous, Seal: true}
	w, err := newSegmentWriter(h, c.a.o.Recipients)
	if err != nil {
		return err
	}
	c.lastHadChanges = false
	return c.finishSegment(ctx, name, w)
}

func (c *segmentChain) finishSegment(ctx context.Context, name segmentName, w *segmentWriter) error {
	content, err := w.finish(c.end)
	if err != nil {
		return err
	}
	c.last = name
	c.pending = content
	c.previous = checksum(content)
	return c.flush(ctx)
}

// flush stores the pending segment. Every attempt sends the same bytes, because a failed one may
// have arrived.
func (c *segmentChain) flush(ctx context.Context) error {
	if c.pending == nil {
		return nil
	}
	if c.isGone(ctx, manifestName) { // as when a volume is not mounted any more
		return c.reporter.recordLostManifest()
	}
	if err := c.put(ctx, c.last.String(), c.pending); err != nil {
		return fmt.Errorf("%s%w", storedSegmentFault, err)
	}
	c.a.o.Log.DebugContext(ctx, "segment stored", "run", c.name, "segment", c.last.String(), "bytes", len(c.pending))
	c.reporter.recordSegment(c.last, len(c.pending), c.behind, c.lastHadChanges)
	c.pending = nil
	return nil
}
