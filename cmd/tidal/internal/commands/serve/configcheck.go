package serve

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node"
	"tidal/node/config"
	"tidal/node/kit/escape"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
	"tidal/roll/operate"
	"tidal/roll/profile"
)

func (a *app) configCheckCommand() *cli.Command {
	return &cli.Command{
		Name:      "check",
		Usage:     "check a node's configuration file, or the operator's file",
		UsageText: "tidal config check FILE [--file-only]",
		Description: "Checks the keys and values, the certificates and the format of the data. The environment overrides the file, as for\n" +
			"`tidal serve`. Run it as the node's user to check permissions too. The exit code is 3 if a node could not start.\n" +
			"In an operator's file it checks each cluster's keys, commands, probes and certificates, and contacts no node.",
		Flags:  []cli.Flag{&cli.BoolFlag{Name: "file-only", Usage: "read neither certificates nor data, for the file of another machine"}},
		Action: a.checkConfig,
	}
}

func (a *app) checkConfig(c *cli.Context) error {
	args, err := console.Args(c, "FILE")
	if err != nil {
		return err
	}
	if contexts.IsContexts(args[0]) {
		return a.checkOperatorFile(args[0], c.Bool("file-only"))
	}

	e, err := a.load(c, config.Sources{File: args[0], Env: a.Env})
	if err != nil {
		return err
	}
	if err = a.checkValues(&e); err != nil {
		return fault.WithHint(err, "`tidal config example` prints a whole file")
	}
	if !c.Bool("file-only") {
		if err = node.Check(e.Config, a.Version, node.Levels()); err != nil {
			return fault.WithCode(fault.Config, err)
		}
	}

	role := "is a founder of"
	if len(e.Config.JoinURLs()) > 0 {
		role = "joins"
	}
	_, err = fmt.Fprintf(a.Stdout, "%s is valid: node %s %s cluster %s, at %s\n", args[0], e.Config.Node.ID, role, e.Config.Cluster.Name, e.Config.Node.Advertise)
	return err
}

// checkOperatorFile is `tidal config check` for the operator's file. It contacts no node.
func (a *app) checkOperatorFile(path string, fileOnly bool) error {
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
			err = operate.CheckContext(a.Selector(), path, t, fileOnly)
		}
		if err == nil && !t.IsGeneric() {
			err = checkEndpoints(t, fileOnly)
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
