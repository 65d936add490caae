package serve

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/operate"
	"tidal/roll/profile"
)

// checkOperatorFile is `tidal config check` for the operator's file. It contacts no node.
func (a *app) checkOperatorFile(flags *checkFlags, path string) error {
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return err
	}
	if _, ok := file.Clusters[file.Current]; !ok && file.Current != "" {
		return fault.WithHint(fault.WithCode(fault.Config, fmt.Errorf("%s: current is %q, and the file has no such cluster", path, file.Current)),
			"`tidal context use NAME` selects another")
	}

	names := slices.Sorted(maps.Keys(file.Clusters))
	for _, name := range names {
		t := contexts.Target{Name: name, ClusterContext: file.Clusters[name]}
		if err = t.CheckKind(name, path); err == nil {
			err = operate.CheckContext(a.Selector(), path, t, flags.fileOnly)
		}
		if err == nil && t.Kind != roll.KindGeneric {
			err = checkEndpoints(t, flags.fileOnly)
		}
		if err != nil {
			return fault.WithCode(fault.Config, err)
		}
		a.warnOfUnconvertedRecipe(path, t)
		for _, warning := range profile.MisspeltKeyWarnings(t) {
			a.Notef("warning: %s", warning)
		}
	}

	_, err = fmt.Fprintln(a.Stdout, escape.Lines(fmt.Sprintf("%s is a valid operator's file; its clusters: %s", path, phrase.OrDash(strings.Join(names, ", ")))))
	return err
}

// warnOfUnconvertedRecipe warns if the context t needs a conversion. t comes from the operator's
// file at path.
func (a *app) warnOfUnconvertedRecipe(path string, t contexts.Target) {
	warning := profile.ConversionWarning(t)
	if warning == "" {
		return
	}
	a.Notef("warning: %s", warning)

	// The command in the warning edits the usual operator's file, which need not be the one that is checked.
	usualPath, _ := a.Selector().ContextsPath() // Without a home there is no usual file.
	if path != usualPath {
		a.Notef("note: run that command with TIDAL_CONFIG=%s", shelltext.Quote(path))
	}
}

// checkEndpoints checks the connection settings of a tidal cluster by making a client from them.
// The client contacts no node.
func checkEndpoints(t contexts.Target, fileOnly bool) error {
	if fileOnly {
		t.CA = ""
		t.Cert = ""
		t.Key = ""
	}
	cl, err := t.Connect()
	if err == nil {
		cl.Close()
	}
	return err
}
