package serve

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/roll"
)

// ContextCheck validates the settings that a roll would use for the context t, which comes from the
// operator's file at path. If fileOnly is set, it does not read the certificates.
type ContextCheck func(sh shell.App, path string, t shell.Target, fileOnly bool) error

// checkOperatorFile is `tidal config check` for the operator's file. It contacts no node.
func (a *app) checkOperatorFile(c *cli.Context, path string, checkRolls ContextCheck) error {
	file, err := shell.ReadContexts(path)
	if err != nil {
		return err
	}
	if _, ok := file.Clusters[file.Current]; !ok && file.Current != "" {
		return shell.WithHint(shell.WithCode(shell.ExitConfig, fmt.Errorf("%s: current is %q, and the file has no such cluster", path, file.Current)),
			"`tidal context use NAME` selects another")
	}
	names := slices.Sorted(maps.Keys(file.Clusters))
	for _, name := range names {
		t := shell.Target{Name: name, ClusterContext: file.Clusters[name]}
		if err = t.CheckKind(name, path); err == nil {
			err = checkRolls(a.App, path, t, c.Bool("file-only"))
		}
		if err == nil && t.Kind != roll.KindGeneric {
			err = checkEndpoints(t, c.Bool("file-only"))
		}
		if err != nil {
			return shell.WithCode(shell.ExitConfig, err)
		}
	}
	_, err = fmt.Fprintln(a.Stdout, shell.CleanLines(fmt.Sprintf("%s is a valid operator's file; its clusters: %s", path, shell.OrDash(strings.Join(names, ", ")))))
	return err
}

// checkEndpoints checks the connection settings of a tidal cluster by making a client from them.
// The client contacts no node.
func checkEndpoints(t shell.Target, fileOnly bool) error {
	if fileOnly {
		t.CA, t.Cert, t.Key = "", "", ""
	}
	cl, err := t.Connect()
	if err == nil {
		cl.Close()
	}
	return err
}
