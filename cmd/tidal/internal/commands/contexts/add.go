package contexts

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
)

func (a *app) addCommand() *cli.Command {
	return &cli.Command{
		Name:      "add",
		Usage:     "add a context",
		UsageText: "tidal context add NAME --endpoint URL [--ca FILE --cert FILE --key FILE] [--use]",
		Description: "Checks the certificates, and stores their absolute paths. The context becomes current if none is. Comments\n" +
			"and other contexts in the operator's file are preserved.",
		Flags: []cli.Flag{
			&cli.StringSliceFlag{Name: "endpoint", Usage: "`URL` of a node (may be repeated)"},
			&cli.StringFlag{Name: "ca", Usage: "`FILE` of trusted authorities"},
			&cli.StringFlag{Name: "cert", Usage: "`FILE` of the client certificate"},
			&cli.StringFlag{Name: "key", Usage: "`FILE` of the client's private key"},
			&cli.StringFlag{Name: "kube-context", Usage: "reach the pods through the kubectl context `NAME`"},
			&cli.StringFlag{Name: "cluster-id", Usage: "refuse every cluster but the one with this `ID`"},
			&cli.BoolFlag{Name: "use", Usage: "make it the current context"},
			&cli.BoolFlag{Name: "force", Usage: "replace the endpoints and certificates of an existing context"},
		},
		Action: a.add,
	}
}

func (a *app) add(c *cli.Context) error {
	f, err := a.open(c, "NAME")
	if err != nil {
		return err
	}
	name := c.Args().First()
	if !regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$`).MatchString(name) {
		return shell.WithHint(shell.Usagef("context add: %q is not a name for a context", name), "use up to 63 letters, digits, dashes and underscores")
	}
	next, err := contextOf(c)
	if err != nil {
		return err
	}
	switch old, exists := f.Clusters[name]; {
	case exists && old.Kind != "" && old.Kind != "tidal":
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("context %s exists, and is of kind %s", name, old.Kind)), "choose another name")
	case exists && !c.Bool("force") && !sameContext(&old, &next):
		return shell.WithHint(shell.WithCode(shell.ExitRefused, fmt.Errorf("context %s exists in %s", name, f.path)), "--force replaces its endpoints and certificates")
	}
	current, err := shell.WriteContext(f.path, name, next)
	if err != nil {
		return err
	}
	a.Notef("context %s is in %s", name, f.path)
	if current || c.Bool("use") {
		if err = a.use(c); err != nil {
			return err
		}
	} else {
		a.Notef("the current context stays %s; `tidal context use %s` or --cluster %s selects the new one", f.Current, name, name)
	}
	if next.Cert == "" && strings.HasPrefix(next.Endpoints[0], "https:") {
		a.Notef("warning: a node refuses clients without a certificate; repeat this command with --ca, --cert, --key and --force")
		return nil
	}
	a.Notef("next: wait for the nodes, restart them one by one, and watch them:\n"+
		"  tidal wait ready --cluster %[1]s\n  tidal roll --cluster %[1]s\n  tidal top --cluster %[1]s", name)
	return nil
}

// contextOf returns the context that the flags describe, if a client can be made from it.
func contextOf(c *cli.Context) (next shell.ClusterContext, err error) {
	next = shell.ClusterContext{
		CA: c.String("ca"), Cert: c.String("cert"), Key: c.String("key"),
		KubeContext: c.String("kube-context"), ClusterID: c.String("cluster-id"),
	}
	for _, list := range c.StringSlice("endpoint") {
		next.Endpoints = append(next.Endpoints, strings.Split(list, ",")...)
	}
	if len(next.Endpoints) == 0 {
		return next, shell.WithHint(shell.Usagef("context add: --endpoint is missing"), "name a node with --endpoint https://HOST:8433")
	}
	for _, path := range []*string{&next.CA, &next.Cert, &next.Key} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return next, err
		}
	}
	cl, err := shell.Target{ClusterContext: next}.Connect()
	if err == nil {
		cl.Close()
	}
	return next, err
}

// sameContext reports whether writing next would leave old as it is.
func sameContext(old, next *shell.ClusterContext) bool {
	return slices.Equal(old.Endpoints, next.Endpoints) && old.CA == next.CA && old.Cert == next.Cert && old.Key == next.Key &&
		old.KubeContext == next.KubeContext && old.ClusterID == next.ClusterID
}
