package main

import (
	"cmp"
	"fmt"
	"os"
	"slices"
	"strings"
)

// goal is the value that tidal should reach in a figure. The zero goal only reports the figure.
type goal struct {
	word  string // "at least" or "at most"
	bound float64
	base  string // the bound is for the ratio to this store, if there is one
}

func atLeast(bound float64) goal { return goal{word: "at least", bound: bound} }
func atMost(bound float64) goal  { return goal{word: "at most", bound: bound} }

// times makes the bound a factor of another store's figure.
func (g goal) times(store string) goal {
	g.base = store
	return g
}

// figure is one row of the report.
type figure struct {
	name   string
	goal   goal
	values map[string][]float64 // by store, one for each round
}

// results are the figures in the order of their first measurement.
type results []*figure

// record adds a measured value to a figure, and prints it as progress.
func (t *trial) record(name string, value float64, g goal) {
	name = t.scenario + ": " + name
	fmt.Fprintf(os.Stderr, "%-6s %-64s %s\n", t.store, name, number(value))
	i := slices.IndexFunc(*t.results, func(f *figure) bool { return f.name == name })
	if i < 0 {
		i, *t.results = len(*t.results), append(*t.results, &figure{name: name, goal: g, values: map[string][]float64{}})
	}
	f := (*t.results)[i]
	f.values[t.store] = append(f.values[t.store], value)
}

// table returns the medians as a Markdown table.
func (r *results) table() string {
	w := &strings.Builder{}
	fmt.Fprintf(w, "| Figure | %s | %s | %s | %s | Ratio | Goal | |\n| --- | ---: | ---: | ---: | ---: | ---: | --- | --- |\n", tidal, etcd, release, natsJS)
	for _, f := range *r {
		fmt.Fprintf(w, "| %s |", f.name)
		for _, store := range []string{tidal, etcd, release, natsJS} {
			text := ""
			if len(f.values[store]) > 0 {
				text = number(median(f.values[store]))
			}
			fmt.Fprintf(w, " %s |", text)
		}
		ratio, wanted, verdict := f.judge()
		fmt.Fprintf(w, " %s | %s | %s |\n", ratio, wanted, verdict)
	}
	return w.String()
}

// judge compares tidal's median with the goal.
func (f *figure) judge() (ratio, wanted, verdict string) {
	g := f.goal
	if g.word != "" {
		wanted = fmt.Sprintf("%s %g", g.word, g.bound)
	}
	if g.word != "" && g.base != "" {
		wanted += " × " + g.base
	}
	if len(f.values[tidal]) == 0 || len(f.values[cmp.Or(g.base, tidal)]) == 0 {
		return "", wanted, "not measured"
	}
	value := median(f.values[tidal])
	if g.base != "" {
		value /= median(f.values[g.base])
		ratio = fmt.Sprintf("%.2f", value)
	}
	switch {
	case g.word == "":
	case g.word == "at least" && value >= g.bound, g.word == "at most" && value <= g.bound:
		verdict = "reached"
	default:
		verdict = "missed"
	}
	return ratio, wanted, verdict
}

func median(values []float64) float64 {
	v := slices.Sorted(slices.Values(values))
	return (v[(len(v)-1)/2] + v[len(v)/2]) / 2
}

// number has three significant digits, or all digits before the point.
func number(v float64) string {
	if v >= 100 {
		return fmt.Sprintf("%.0f", v)
	}
	return fmt.Sprintf("%.3g", v)
}
