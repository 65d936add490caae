package contexts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll"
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

func openJournal(selector Selector, path string, t Target) (Journal, error) {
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
func journalPlace(selector Selector, path string, t Target) (place string, _ *Target, _ error) {
	place = cmp.Or(t.Journal, filepath.Join("rolls", t.Name+".json"))
	rest, inTidal := strings.CutPrefix(place, "tidal:")
	if !inTidal {
		if !filepath.IsAbs(place) {
			place = filepath.Join(filepath.Dir(path), place)
		}
		return place, nil, nil
	}
	name, table, _ := strings.Cut(rest, "/")
	file, err := ReadContexts(path)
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

// OpenRecipe returns the cluster of a generic target, and its journal, which the caller closes. It
// contacts no node and writes no file.
func OpenRecipe(selector Selector, t Target) (*recipe.Cluster, Journal, error) {
	path, err := selector.ContextsPath()
	if err != nil {
		return nil, nil, err
	}
	conf, err := ReadRecipe(path, t)
	if err != nil {
		return nil, nil, err
	}
	probes, err := ProbeClient(t.Files())
	if err != nil {
		return nil, nil, err
	}
	journal, err := openJournal(selector, path, t)
	if err != nil {
		return nil, nil, err
	}
	cluster := &recipe.Cluster{
		Config: conf,
		HTTP:   probes,
		Env:    []string{"TIDAL_ROLL_CA=" + t.CA, "TIDAL_ROLL_CERT=" + t.Cert, "TIDAL_ROLL_KEY=" + t.Key},
		Holds: func(ctx context.Context, h roll.Hold) error {
			_, lost := journal.ChangeRoll(ctx, api.RollRenew, h.Roll, api.RollChange{Epoch: h.Epoch})
			return lost
		},
	}
	cluster.RememberInputsIn(t.InputsFolder())
	return cluster, journal, nil
}

// ReadRecipe validates the recipe of a target, which comes from the operator's file at path.
func ReadRecipe(path string, t Target) (*recipe.Config, error) {
	conf, err := recipe.Read(t.Name, &t.Settings)
	if err == nil {
		return conf, nil
	}
	message := fmt.Sprintf("cluster %s: %s", t.Name, strings.ReplaceAll(err.Error(), "\n", "; "))
	if invalid, ok := errors.AsType[*recipe.ExpressionError](err); ok {
		key := append([]string{"clusters", t.Name}, strings.Split(invalid.Key, ".")...)
		message = fmt.Sprintf("%s: cluster %s: %v", PlaceOfSetting(path, key, invalid.LinesBefore), t.Name, invalid)
	}
	return nil, fault.WithHint(fault.WithCode(fault.Config, errors.New(message)), "a recipe is part of the operator's file: "+ContextsHint)
}

// CheckReferences checks what a recipe refers to: its journal's cluster and, unless fileOnly is
// set, its certificates.
func CheckReferences(selector Selector, path string, t Target, fileOnly bool) error {
	if _, _, err := journalPlace(selector, path, t); err != nil || fileOnly {
		return err
	}
	if _, err := ProbeClient(t.Files()); err != nil {
		return fmt.Errorf("cluster %s: %w", t.Name, err)
	}
	return nil
}

// CheckSecrets fails if the environment lacks a secret of the recipe.
func CheckSecrets(conf *recipe.Config) error {
	return fault.WithHint(fault.WithCode(fault.Config, conf.CheckSecrets()), "export it, or take it out of the cluster's secrets in the operator's file")
}
