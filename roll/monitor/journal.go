package monitor

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// Journal stores the rolls of a generic cluster. String names its file or its row.
type Journal interface {
	roll.Journal
	fmt.Stringer
	Rolls(ctx context.Context) ([]api.Roll, error)
	Roll(ctx context.Context, id uint64) (api.Roll, error)
	Close()
}

func openJournal(selector contexts.Selector, path string, t contexts.Target) (Journal, error) {
	place, in, err := journalPlace(selector, path, t)
	if err != nil {
		return nil, err
	}
	if in == nil {
		f, fileErr := recipe.OpenFile(place)
		return f, fault.WithCode(fault.Config, fileErr)
	}
	cl, err := in.Connect()
	if err != nil {
		return nil, err
	}
	return &recipe.Row{Client: cl, Table: place, Key: t.Name}, nil
}

// journalPlace returns the file of a generic cluster's journal, or its table and the cluster that
// holds it. The default is a file beside the operator's file, which is at path.
func journalPlace(selector contexts.Selector, path string, t contexts.Target) (place string, _ *contexts.Target, _ error) {
	place = cmp.Or(t.Journal, filepath.Join("rolls", t.Name+".json"))
	rest, inTidal := strings.CutPrefix(place, "tidal:")
	if !inTidal {
		if !filepath.IsAbs(place) {
			place = filepath.Join(filepath.Dir(path), place)
		}
		return place, nil, nil
	}
	name, table, _ := strings.Cut(rest, "/")
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return "", nil, err
	}
	in, err := selector.ContextTarget(path, file, name)
	if err != nil || table == "" {
		return "", nil, fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("cluster %s: its journal is %q, and %s has no cluster %q", t.Name, t.Journal, path, name)),
			"want a file, or tidal:CLUSTER/TABLE with one of "+strings.Join(slices.Sorted(maps.Keys(file.Clusters)), ", "))
	}
	return table, &in, nil
}
