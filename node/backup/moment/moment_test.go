package moment_test

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"

	"tidal/node/api"
	"tidal/node/backup/moment"
)

func TestParseTakesTimesAgesVersionsAndRevisions(t *testing.T) {
	t.Parallel()
	now := time.Date(2027, 1, 12, 0, 30, 0, 0, time.FixedZone("", 2*3600))
	at := func(text string) moment.Moment {
		parsed, err := time.Parse(time.RFC3339, text)
		if err != nil {
			t.Fatal(err)
		}
		return moment.Moment{Time: parsed}
	}
	for text, want := range map[string]moment.Moment{
		"Now": {}, "499": {Revision: 499}, `"2-1F3"`: {Version: api.Version{Table: 2, Index: 0x1f3}}, "2-1d": {Version: api.Version{Table: 2, Index: 0x1d}},
		"10m": {Age: 10 * time.Minute}, "-1d2h": {Age: 26 * time.Hour}, "90s ago": {Age: 90 * time.Second},
		"00:05": at("2027-01-12T00:05:00+02:00"), "14:05": at("2027-01-11T14:05:00+02:00"), "9:05:30.25": at("2027-01-11T09:05:30.25+02:00"),
		"22:05Z": at("2027-01-11T22:05:00Z"), "23:05 UTC": at("2027-01-10T23:05:00Z"),
		"2027-01-10": at("2027-01-10T00:00:00+02:00"), "2027-01-10 14:05": at("2027-01-10T14:05:00+02:00"),
		"2027-01-10t14:05:00z": at("2027-01-10T14:05:00Z"), "2027-01-10 14:05:00 -0500": at("2027-01-10T14:05:00-05:00"),
		"2027-01-10 14:05:00.25+01": at("2027-01-10T13:05:00.25Z"), "2027-01-10 14:05:00 +0000 UTC": at("2027-01-10T14:05:00Z"),
		"2027-01-10 14:05:00 +0100 CET m=+0.01": at("2027-01-10T13:05:00Z"), "2027-01-10 14:05:00 -0300 -03": at("2027-01-10T17:05:00Z"),
		"20270110T140500Z": at("2027-01-10T14:05:00Z"), "20270110T140500.250Z": at("2027-01-10T14:05:00.25Z"),
		moment.Text(now): {Time: now},
	} {
		got, err := moment.Parse(text, now)
		sameTime := got.Time.Equal(want.Time)
		got.Time = want.Time
		if err != nil || !sameTime || got != want {
			t.Errorf("%q: %+v, %v; the time is right: %t", text, got, err, sameTime)
		}
	}
	for _, text := range []string{"", "0", "0s", "0-7", "24:00", "14:05 CET", "12.01.2027", "2027-02-30", "10 m", "0001-01-01T00:00:00Z", "99999999999999999999"} {
		if got, err := moment.Parse(text, now); err == nil {
			t.Errorf("%q is taken as %+v", text, got)
		}
	}
}

func TestTimeThatTheClocksRepeatOrSkipIsNotGuessed(t *testing.T) {
	t.Parallel()
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	autumn := time.Date(2026, 10, 25, 1, 0, 0, 0, time.UTC).In(berlin)
	spring := time.Date(2026, 3, 29, 1, 0, 0, 0, time.UTC).In(berlin)
	const repeated = "write 2026-10-25T02:30:00+02:00 or 2026-10-25T02:30:00+01:00"
	const skipped = "write 2026-03-29T01:30:00+01:00 or 2026-03-29T03:30:00+02:00"
	for _, c := range []struct {
		now        time.Time
		text, want string
	}{
		{autumn, "2026-10-25 02:30", repeated},
		{autumn, "2026-03-29 02:30", skipped},
		{autumn.Add(time.Hour), "02:30", repeated},
		{autumn.Add(23 * time.Hour), "02:30", repeated},
		{spring, "02:30", skipped},
		{autumn, "02:30", "2026-10-25T00:30:00Z"},
		{autumn, "14:00+01:00", "2026-10-24T13:00:00Z"},
		{autumn, "2026-10-25 03:00", "2026-10-25T02:00:00Z"},
		{spring.AddDate(0, 0, -1), "02:30", "2026-03-28T01:30:00Z"},
	} {
		m, err := moment.Parse(c.text, c.now)
		got := m.Time.UTC().Format(time.RFC3339)
		if err != nil {
			got = err.Error()
		}
		if !strings.HasSuffix(got, c.want) {
			t.Errorf("%q at %v: got %s, want %s", c.text, c.now, got, c.want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for _, text := range []string{"now", "499", "2-1f3", "10m ago", "14:05Z", "2027-01-12 14:05:00 +0100"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		m, err := moment.Parse(text, time.Unix(1_800_000_000, 0))
		fields := 0
		for _, set := range []bool{!m.Time.IsZero(), m.Age != 0, m.Version != api.Version{}, m.Revision != 0} {
			if set {
				fields++
			}
		}
		if fields > 1 || m.Age < 0 || m.Revision < 0 || (err != nil && fields > 0) {
			t.Errorf("%q: %+v, %v", text, m, err)
		}
	})
}
