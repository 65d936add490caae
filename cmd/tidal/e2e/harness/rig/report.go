package rig

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"
)

// Report is the summary of a fleet's requests.
type Report struct {
	lasted  time.Duration
	Total   int
	Refused int // not 2xx, for whatever reason
	groups  map[string]*group
	tables  map[string]*tableRate
	Longest Write
	P50     time.Duration
	P99     time.Duration
}

// group is the refusals of one kind.
type group struct {
	count       int
	first, last time.Duration
	nodes       map[string]int
}

// tableRate counts one table's acknowledged writes.
type tableRate struct {
	acked  int
	second map[int]int // by whole second of the run
}

// PerSecond is the rate over the whole run.
func (r *Report) PerSecond(table string) float64 {
	if tr := r.tables[table]; tr != nil {
		return float64(tr.acked) / r.lasted.Seconds()
	}
	return 0
}

// Summarise counts the writes of a fleet that has run for so long.
func Summarise(writes []Write, lasted time.Duration) *Report {
	r := &Report{lasted: lasted, Total: len(writes), groups: map[string]*group{}, tables: map[string]*tableRate{}}
	var took []time.Duration
	for _, w := range writes {
		if w.Took > r.Longest.Took {
			r.Longest = w
		}
		if w.Outcome != Acked {
			r.refuse(w)
			continue
		}
		took = append(took, w.Took)
		tr := r.tables[w.Table]
		if tr == nil {
			tr = &tableRate{second: map[int]int{}}
			r.tables[w.Table] = tr
		}
		tr.acked++
		tr.second[int((w.At+w.Took)/time.Second)]++
	}
	slices.Sort(took)
	if len(took) > 0 {
		r.P50, r.P99 = took[len(took)/2], took[len(took)*99/100]
	}
	return r
}

func (r *Report) refuse(w Write) {
	r.Refused++
	g := r.groups[w.Why]
	if g == nil {
		g = &group{first: w.At, nodes: map[string]int{}}
		r.groups[w.Why] = g
	}
	g.count++
	g.first, g.last = min(g.first, w.At), max(g.last, w.At)
	g.nodes[w.Node]++
}

// String is the report as tests print it.
func (r *Report) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d writes in %v, %d refused, p50 %v, p99 %v, longest %v (%s/%s by %q at %v)\n", r.Total,
		r.lasted.Round(time.Millisecond), r.Refused, r.P50.Round(10*time.Microsecond), r.P99.Round(10*time.Microsecond),
		r.Longest.Took.Round(time.Millisecond), r.Longest.Table, r.Longest.Key, r.Longest.Node, r.Longest.At.Round(time.Millisecond))
	for _, name := range slices.Sorted(maps.Keys(r.tables)) {
		at, n := r.slowest(name)
		fmt.Fprintf(&b, "  %s: %.0f writes/s; the slowest second was from %d s on, with %d\n", name, r.PerSecond(name), at, n)
	}
	for _, why := range slices.Sorted(maps.Keys(r.groups)) {
		g := r.groups[why]
		fmt.Fprintf(&b, "  refused %d between %v and %v by %v: %s\n", g.count, g.first.Round(time.Millisecond), g.last.Round(time.Millisecond), g.nodes, why)
	}
	return b.String()
}

// slowest is the whole second of the run with the fewest writes of a table.
func (r *Report) slowest(table string) (at, writes int) {
	writes = -1
	for s := range int(r.lasted / time.Second) {
		if n := r.tables[table].second[s]; writes < 0 || n < writes {
			at, writes = s, n
		}
	}
	return at, writes
}

// P99 returns the 99th percentile.
func P99(list []time.Duration) time.Duration {
	if len(list) == 0 {
		return 0
	}
	slices.Sort(list)
	return list[len(list)*99/100].Round(10 * time.Microsecond)
}

// ShowList fails the test with the first few of a list.
func ShowList(t *testing.T, what string, list []string) {
	t.Helper()
	if len(list) > 0 {
		t.Errorf("%s: %d wrong, of which\n%s", what, len(list), strings.Join(list[:min(10, len(list))], "\n"))
	}
}

// RefusedNothing fails the test unless every write was acknowledged.
func (r *Report) RefusedNothing(t *testing.T) {
	t.Helper()
	if r.Refused > 0 {
		t.Errorf("%d of %d writes were not answered 2xx", r.Refused, r.Total)
	}
}

// Median returns 0 for an empty list.
func Median(list []time.Duration) time.Duration {
	if len(list) == 0 {
		return 0
	}
	sorted := slices.Sorted(slices.Values(list))
	return sorted[len(sorted)/2]
}
