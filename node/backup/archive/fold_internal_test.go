package archive

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"testing"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
)

func TestSorterFindsTheLastChangeOfEachRowInAnyNumberOfChunks(t *testing.T) {
	t.Parallel()
	for seed := range tier.Seeds(t, 20, 20, 200) {
		random := rand.New(rand.NewPCG(seed, 0))
		skipped, through := random.Uint64N(100), 100+random.Int64N(200)
		var revision int64
		s := &sorter{limit: 1 << random.IntN(18), settled: func(api.TableID) int64 { return min(revision-1, through) }}
		want := map[string]string{}
		for revision = 1; revision < 300; revision++ {
			for range random.IntN(4) {
				table, c := api.TableID(1+random.IntN(2)), api.Change{Key: fmt.Sprint("\xff", random.IntN(30)), Delete: random.IntN(4) == 0}
				if !c.Delete {
					c.Value = fmt.Append(nil, random.Int())
				}
				if table == 2 && s.count >= skipped && revision <= through {
					want[c.Key] = fmt.Sprint(string(c.Value), c.Delete, revision)
				}
				if err := s.add(table, revision, revision, &c); err != nil {
					t.Fatal(err)
				}
			}
		}
		got, last, err := map[string]string{}, "", s.spill()
		if err == nil {
			err = s.each(2, skipped, through, func(c api.Change, ttl int64) bool {
				ascends := c.Key > last
				got[c.Key], last = fmt.Sprint(string(c.Value), c.Delete, ttl), c.Key
				return ascends
			})
		}
		s.close()
		if err != nil || !maps.Equal(got, want) {
			t.Fatalf("seed %d: %v\n got %q\nwant %q", seed, err, got, want)
		}
	}
}

const sampleSegment = `{"tidal_archive":1,"run":"r","number":1,"time":"2027-01-12T14:05:00Z","previous":"00"}
{"settings":{"history":{"h":"1h"}}}
{"copy":{"parts":[{"name":"base-000001.age","size":1,"sha256":"00"}],"tables":[{"name":"h","id":"0000000000000002","revision":5,"time":"2027-01-12T14:04:00Z"}]}}
{"table":"0000000000000002"}
{"revision":{"number":6,"time":"2027-01-12T14:04:30Z","client":"ada"}}
{"lease":"000000000000001f","ttl":60}
{"key":"a","value":"text","created":6,"modified":6,"writes":1,"lease":"000000000000001f"}
{"revision":{"number":7,"time":"2027-01-12T14:04:40Z"}}
{"key":"a","delete":true}
{"through":6}
{"behind":{"table":"h","reason":"the archiver had a backlog"}}
{"dropped":"0000000000000003"}
{"end":{"highest_revision":7,"settings_in":1}}
`

func foldText(text string) (*fold, error) {
	f := newFold(Target{}, true)
	p, err := newSegmentParser(strings.NewReader(text))
	if err != nil {
		return f, err
	}
	f.beginSegment(&p.header)
	_, err = p.each(f.apply)
	f.endSegment()
	return f, err
}

func TestRevisionThatASegmentOnlyBeginsIsNotRestored(t *testing.T) {
	t.Parallel()
	f, err := foldText(sampleSegment)
	if _, stale := f.age(f.tables[2], f.time); err != nil || f.tables[2].through != 6 || stale == "" {
		t.Errorf("%+v, %v, %v", f.tables[2], stale, err)
	}
}

func TestSegmentThatContradictsItselfIsRefused(t *testing.T) {
	t.Parallel()
	for want, change := range map[string][2]string{
		"newer release":            {`archive":1`, `archive":3`},
		"follows revision 6":       {`"number":7`, `"number":8`},
		"outside its revision":     {`"modified":6`, `"modified":7`},
		"lacks its lease":          {`1f","ttl"`, `2f","ttl"`},
		"other kind of table":      {`{"key":"a","delete":true}`, `{"key":"a","value":"v"}`},
		"no copy":                  {`{"table":"0000000000000002"}`, `{"table":"0000000000000004"}`},
		"said to be at revision 9": {`"through":6`, `"through":9`},
		"wrong name":               {`base-000001.age`, `../../key`},
		"no known kind":            {`"dropped"`, `"renamed"`},
		"breaks off":               {`{"end":{"highest_revision":7,"settings_in":1}}` + "\n", ""},
		"data follows":             {`"settings_in":1}}`, `"settings_in":1}}` + "\n{}"},
	} {
		if _, err := foldText(strings.Replace(sampleSegment, change[0], change[1], 1)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
}

func FuzzSegment(f *testing.F) {
	f.Add(sampleSegment)
	f.Fuzz(func(t *testing.T, text string) {
		folded, err := foldText(text)
		for _, table := range folded.tables {
			if err == nil && (table.through < table.start.Revision || table.through > table.last) {
				t.Errorf("table %+v", table)
			}
		}
	})
}

func TestKeysAreReadHoweverTheyWereSavedAndNeverRepeated(t *testing.T) {
	t.Parallel()
	const secret = "AGE-SECRET-KEY-1GFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPYYSJZGFPQ4EGAEX" // of 32 equal bytes
	for _, text := range []string{secret, "\ufeff" + secret + "\r\n", "# comment\r  " + strings.ToLower(secret) + " \n\n"} {
		if keys, err := parseIdentities([]byte(text)); err != nil || len(keys) != 1 {
			t.Errorf("%q: %v", text, err)
		}
	}
	_, asRecipient := ParseRecipients([]string{secret})
	_, asPath := ReadIdentities([]string{secret})
	_, mistyped := parseIdentities([]byte(secret[:len(secret)-1]))
	for _, err := range []error{asRecipient, asPath, mistyped} {
		if err == nil || strings.Contains(err.Error(), "GFPYY") {
			t.Errorf("the error is %v", err)
		}
	}
}

func TestStoredSentencesAreThoseOfEarlierReleases(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"it has no history, and was between two scans", "it has no history and is large, so its scans are paced"} {
		if !isBetweenScans(cause) {
			t.Errorf("%q is not recognised", cause)
		}
	}
	for _, fault := range []string{"the next run is overdue: why", "store a segment: why"} {
		if !concernsOnlyNewObjects(fault) {
			t.Errorf("%q is not recognised", fault)
		}
	}
}

func FuzzPointsAndIncidentNames(f *testing.F) {
	f.Add("20270101T000000Z-abcdefgh/7/2027-01-01T00:01:00.5Z")
	f.Add("20270101T000000Z-abcdefgh/0")
	f.Add("loss-went-back-20270101T000000Z-abcdefgh.json")
	f.Fuzz(func(t *testing.T, text string) {
		if p, ok := ParsePoint(text); ok && (p.Segments < 1 || p.String() != text) {
			t.Errorf("the point is %+v", p)
		}
		if i, ok := parseIncidentName(text, lossPrefix); ok && strings.Contains(i.objectName(seenPrefix), "/") {
			t.Errorf("the acknowledgement of %+v would be stored in another folder", i)
		}
	})
}
