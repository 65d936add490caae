package archive

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Point identifies a state of an archive that stays the same while the archive grows. An
// interrupted restore uses it to continue with the same rows. A time alone would not identify the
// state, because a later segment can add a scan from before that time. Nor would "the end of the
// archive", because the end moves with each segment.
type Point struct {
	Run      string
	Segments int       // how many of the run's segments are used
	Time     time.Time // the moment to restore, or zero for the end of those segments
}

// String returns RUN/SEGMENTS, or RUN/SEGMENTS/TIME.
func (p Point) String() string {
	text := p.Run + "/" + strconv.Itoa(p.Segments)
	if !p.Time.IsZero() {
		text += "/" + p.Time.UTC().Format(time.RFC3339Nano)
	}
	return text
}

// ParsePoint is the inverse of Point.String.
func ParsePoint(text string) (Point, bool) {
	runName, rest, _ := strings.Cut(text, "/")
	count, at, _ := strings.Cut(rest, "/")
	p := Point{Run: runName}
	// Parse errors are ignored, because p.String() then differs from text below.
	p.Segments, _ = strconv.Atoi(count)
	p.Time, _ = time.Parse(time.RFC3339Nano, at)
	_, isRun := parseRunName(runName)
	return p, isRun && p.Segments > 0 && p.String() == text
}

// Has reports whether the archive has the run and the segments of a point.
func (a *Archive) Has(p Point) bool { return a.runAt(p) != nil }

// runAt returns the point's run, cut down to the point's number of segments. It returns nil if the
// archive lacks the run or those segments.
func (a *Archive) runAt(p Point) *storedRun {
	for _, r := range a.order {
		if r.name == p.Run && len(r.segments) >= p.Segments {
			return r.firstSegments(p.Segments)
		}
	}
	return nil
}

func (r *storedRun) firstSegments(count int) *storedRun {
	shorter := *r
	shorter.segments = r.segments[:count]
	return &shorter
}

// asOfEndOf returns r as it was when the run other ended. It leaves out any later segments, which r
// can have if a second archiver was writing it. It returns nil if no segments are left.
func (r *storedRun) asOfEndOf(other *storedRun) *storedRun {
	count := slices.IndexFunc(r.segments, func(n segmentName) bool { return n.time.After(other.to()) })
	switch {
	case count < 0:
		return r
	case other.follows(r) && isFuture(r.from(), other.to()):
		// Keep all of r if it has no later segment, or if r is known to be the earlier run and only
		// a wrong clock makes it look later.
		return r
	case count == 0:
		return nil
	}
	return r.firstSegments(count)
}

// follows reports whether r's manifest shows that the run other already existed when r began.
func (r *storedRun) follows(other *storedRun) bool {
	_, named := r.manifest.Follows[other.name]
	return named || slices.Contains(r.manifest.Runs, other.name)
}
