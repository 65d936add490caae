package moment

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// Forms is the hint for a moment that is refused.
const Forms = "a moment is a time (14:05, 2027-01-12T14:05:00Z), an age (10m, 2d), a version (2-1f3), a revision (499), or now"

// Moment is a point in a table's past. At most one field is set, and the zero Moment is the present.
type Moment struct {
	Time     time.Time
	Age      time.Duration
	Version  api.Version
	Revision int64
}

// Parse reads a moment. A time without a zone is in that of now, and a time without a date is its last occurrence.
// A time that the zone repeats or skips is an error.
func Parse(text string, now time.Time) (Moment, error) {
	word := strings.ToLower(strings.Trim(text, "\" \t\r\n"))
	if word == "now" {
		return Moment{}, nil
	}
	if v, ok := api.ParsePosition(word); ok && v.Table != 0 {
		return Moment{Version: v}, nil
	}
	if revision, err := strconv.ParseUint(word, 10, 63); err == nil && revision > 0 {
		return Moment{Revision: int64(revision)}, nil
	}
	if age, err := duration.Parse(strings.TrimSuffix(strings.TrimPrefix(word, "-"), " ago")); err == nil && age > 0 {
		return Moment{Age: age}, nil
	}
	times := parseTime(strings.ToUpper(word), now)
	switch {
	case len(times) == 0 || times[0].IsZero():
		return Moment{}, fmt.Errorf("%q is not a moment", clip.Input(text))
	case len(times) > 1:
		return Moment{}, fmt.Errorf("%q is ambiguous, because the clocks of your time zone change then: write %s or %s",
			clip.Input(text), times[0].Format(time.RFC3339Nano), times[1].Format(time.RFC3339Nano))
	}
	return Moment{Time: times[0]}, nil
}

// parseTime returns the times that a text may mean, in order.
func parseTime(text string, now time.Time) []time.Time {
	// After the offset, Go prints the zone's name and its monotonic clock.
	text = regexp.MustCompile(`( [+-]\d{4}) ([A-Z]{3,5}|[+-]\d+)( M=\S+)?$`).ReplaceAllString(text, "$1")
	text = strings.Replace(text, " UTC", "Z", 1)
	if date, err := time.Parse(time.DateOnly, text); err == nil {
		return inZone(date, now.Location())
	}
	today := now.Format("2006-01-02T")
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04", time.DateTime, "2006-01-02 15:04", "20060102T150405"} {
		if clock, err := time.Parse(layout, text); err == nil {
			return inZone(clock, now.Location())
		}
		if clock, err := time.Parse(layout, today+text); err == nil {
			return lastInZone(clock, now)
		}
		for _, zone := range []string{"Z07:00", "Z0700", "Z07", " Z07:00", " Z0700", " Z07"} {
			if at, err := time.Parse(layout+zone, text); err == nil {
				return []time.Time{at}
			}
			if at, err := time.Parse(layout+zone, today+text); err == nil {
				return []time.Time{lastOccurrence(at.UTC(), now)}
			}
		}
	}
	return nil
}

// inZone returns the times at which a zone's clocks show what clock shows in UTC, in order. If they skip that reading, it
// returns the times by the offsets before and after the change.
func inZone(clock time.Time, zone *time.Location) []time.Time {
	var all, shown []time.Time
	for _, days := range []int{-1, 1} {
		_, offset := clock.AddDate(0, 0, days).In(zone).Zone()
		at := clock.Add(-time.Duration(offset) * time.Second).In(zone)
		all = append(all, at)
		if _, actual := at.Zone(); actual == offset {
			shown = append(shown, at)
		}
	}
	if len(shown) == 0 {
		shown = all
	}
	slices.SortFunc(shown, time.Time.Compare)
	return slices.CompactFunc(shown, time.Time.Equal)
}

// lastInZone is inZone for a reading of today, or of yesterday if that is still to come.
func lastInZone(clock, now time.Time) []time.Time {
	times := inZone(clock, now.Location())
	switch first := times[0]; {
	case first.After(now):
		return inZone(clock.AddDate(0, 0, -1), now.Location())
	case first.Format(time.TimeOnly) != clock.Format(time.TimeOnly): // the clocks skip it
		return times
	}
	return slices.DeleteFunc(times, now.Before)
}

// lastOccurrence moves a time by whole days into the 24 hours up to now.
func lastOccurrence(at, now time.Time) time.Time {
	at = at.AddDate(0, 0, 2)
	for at.After(now) {
		at = at.AddDate(0, 0, -1)
	}
	return at
}

// IsTime reports whether the moment is a time or an age.
func (m Moment) IsTime() bool { return !m.Time.IsZero() || m.Age != 0 }

// Resolve returns the version of a history table at the moment. The result has a time only if the moment is one.
func (m Moment) Resolve(ctx context.Context, cl *client.Client, table string) (api.Moment, error) {
	switch {
	case m.Version != api.Version{}:
		return api.Moment{Version: m.Version}, nil
	case m.Age != 0:
		return cl.MomentAgo(ctx, table, m.Age)
	case !m.Time.IsZero():
		return cl.MomentAt(ctx, table, m.Time)
	}
	v, err := cl.CurrentVersion(ctx, table)
	if m.Revision != 0 {
		v.Index = uint64(m.Revision)
	}
	return api.Moment{Version: v}, err
}

// Text returns a time as Parse reads it: in the local zone, with milliseconds. The zero time is a dash.
func Text(t time.Time) string {
	if t.IsZero() {
		return "-"
	}
	return t.Local().Format("2006-01-02T15:04:05.000Z07:00") //nolint:gosmopolitan // users type times in their own zone
}
