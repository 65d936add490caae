package recipe

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/generic"
)

// Journal stores the rolls of a generic cluster. String names its file or its row.
type Journal interface {
	roll.Journal
	fmt.Stringer
	Rolls(ctx context.Context) ([]api.Roll, error)
	Roll(ctx context.Context, id uint64) (api.Roll, error)
	Close()
}

func openJournal(a *shell.App, path string, t shell.Target) (Journal, error) {
	place, in, err := journalPlace(a, path, t)
	if err != nil {
		return nil, err
	}
	if in == nil {
		f, fileErr := generic.OpenFile(place)
		return f, shell.WithCode(shell.ExitConfig, fileErr)
	}
	cl, err := in.Connect()
	if err != nil {
		return nil, err
	}
	return &generic.Row{Client: cl, Table: place, Key: t.Name}, nil
}

// journalPlace returns the file of a generic cluster's journal, or its table and the cluster that
// holds it. The default is a file beside the operator's file, which is at path.
func journalPlace(a *shell.App, path string, t shell.Target) (place string, _ *shell.Target, _ error) {
	place = cmp.Or(t.Journal, filepath.Join("rolls", t.Name+".json"))
	rest, inTidal := strings.CutPrefix(place, "tidal:")
	if !inTidal {
		if !filepath.IsAbs(place) {
			place = filepath.Join(filepath.Dir(path), place)
		}
		return place, nil, nil
	}
	name, table, _ := strings.Cut(rest, "/")
	file, err := shell.ReadContexts(path)
	if err != nil {
		return "", nil, err
	}
	in, err := a.ContextTarget(path, file, name)
	if err != nil || table == "" {
		return "", nil, shell.WithHint(shell.WithCode(shell.ExitConfig, fmt.Errorf("cluster %s: its journal is %q, and %s has no cluster %q", t.Name, t.Journal, path, name)),
			"want a file, or tidal:CLUSTER/TABLE with one of "+strings.Join(slices.Sorted(maps.Keys(file.Clusters)), ", "))
	}
	return table, &in, nil
}
