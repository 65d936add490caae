package console

import (
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// ConnectFlags returns the flags that select a cluster.
func ConnectFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster's context", DefaultText: "TIDAL_CLUSTER, or the current context"},
		&cli.StringSliceFlag{Name: "endpoint", Usage: "`URL` of a node, instead of a context (may be repeated)"},
		&cli.StringFlag{Name: "ca", Usage: "`FILE` of trusted authorities, with --endpoint"},
		&cli.StringFlag{Name: "cert", Usage: "`FILE` of the client certificate, with --endpoint"},
		&cli.StringFlag{Name: "key", Usage: "`FILE` of the client's private key, with --endpoint"},
	}
}

// OwnFlagsFirst returns a command's flags with those of ConnectFlags at the end, for its help page.
func OwnFlagsFirst(flags []cli.Flag) []cli.Flag {
	const n = 5 // of ConnectFlags
	at := slices.IndexFunc(flags, func(f cli.Flag) bool { return NamesOf(f)[0] == "endpoint" }) - 1
	if at < 0 || at+n > len(flags) || NamesOf(flags[at])[0] != "cluster" {
		return flags
	}
	return slices.Concat(flags[:at], flags[at+n:], flags[at:at+n])
}

// Target returns the selected cluster. Flags override the environment, which overrides the
// operator's file.
func (a *App) Target(c *cli.Context) (contexts.Target, error) {
	direct := contexts.ClusterContext{Endpoints: c.StringSlice("endpoint"), CA: c.String("ca"), Cert: c.String("cert"), Key: c.String("key")}
	if len(direct.Endpoints) > 0 {
		if c.IsSet("cluster") {
			return contexts.Target{}, fault.Usagef("--cluster and --endpoint exclude each other")
		}
		return a.Selector().DirectTarget(c.Context, direct)
	}
	if c.IsSet("ca") || c.IsSet("cert") || c.IsSet("key") {
		return contexts.Target{}, fault.WithHint(fault.Usagef("--ca, --cert and --key go with --endpoint"),
			"leave them out, because a context has its own certificates, or name a node with --endpoint https://HOST:8433")
	}
	return a.Selector().Select(c.Context, c.String("cluster"))
}

// Selector returns the way to the operator's contexts.
func (a *App) Selector() contexts.Selector {
	return contexts.Selector{Env: a.Env, Dial: a.Dial, Notes: a}
}
