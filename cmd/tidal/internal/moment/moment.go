package moment

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/unstable/clip"
	"tidal/node/unstable/duration"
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
	if at, ok := parseTime(strings.ToUpper(word), now); ok {
		return Moment{Time: at}, nil
	}
	return Moment{}, fmt.Errorf("%q is not a moment", clip.Input(text))
}

func parseTime(text string, now time.Time) (time.Time, bool) {
	text = strings.Replace(text, " UTC", "Z", 1)
	if date, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return date, !date.IsZero()
	}
	for _, clock := range []string{"15:04:05", "15:04"} {
		for _, zone := range []string{"", "Z07:00", "Z0700", " Z07:00", " Z0700"} {
			for _, date := range []string{"2006-01-02T", "2006-01-02 "} {
				if at, err := time.ParseInLocation(date+clock+zone, text, now.Location()); err == nil {
					return at, !at.IsZero()
				}
			}
			// Today's date has today's offset from UTC.
			if at, err := time.ParseInLocation("2006-01-02T"+clock+zone, now.Format("2006-01-02T")+text, now.Location()); err == nil {
				return lastOccurrence(at, now), true
			}
		}
	}
	return time.Time{}, false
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
