package archive

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// Point names a state of an archive that does not change while the archive grows. The end moves with
// each segment, and even a time can get a scan later. So a restore continues from a point.
type Point struct {
	Run      string
	Segments int       // of the run that count
	Time     time.Time // zero: the end of those segments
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
	p.Segments, _ = strconv.Atoi(count) // the comparison below finds a wrong part
	p.Time, _ = time.Parse(time.RFC3339Nano, at)
	_, isRun := parseRunName(runName)
	return p, isRun && p.Segments > 0 && p.String() == text
}

// Has reports whether the archive has the run and the segments of a point.
func (a *Archive) Has(p Point) bool { return a.runAt(p) != nil }

// runAt returns the run of a point as it was then, or nil.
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

// asOfEndOf returns the run without the segments that a second archiver has added after the end of
// another run. It returns nil if none are left.
func (r *storedRun) asOfEndOf(other *storedRun) *storedRun {
	count := slices.IndexFunc(r.segments, func(n segmentName) bool { return n.time.After(other.to()) })
	switch {
	case count < 0, other.follows(r) && isFuture(r.from(), other.to()): // a wrong clock has dated the earlier run
		return r
	case count == 0:
		return nil
	}
	return r.firstSegments(count)
}

// follows reports whether another run existed when this one began.
func (r *storedRun) follows(other *storedRun) bool {
	_, named := r.manifest.Follows[other.name]
	return named || slices.Contains(r.manifest.Runs, other.name)
}
