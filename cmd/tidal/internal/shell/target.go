package shell

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/config"
	"tidal/pki"
	"tidal/roll"
)

// Target is the cluster that a command talks to.
type Target struct {
	Name  string                           // of the context; "" with --endpoint
	hints *contextHints                    // nil without a context
	notef func(format string, args ...any) // may be nil
	dial  DialFunc                         // may be nil

	// lendingRecipe names the context of another system whose certificates --endpoint uses, because it is the current one.
	lendingRecipe string

	ClusterContext
}

// String returns the name of the target, or else its first endpoint. Another system's cluster also has its nodes.
func (t Target) String() string {
	if t.Kind == roll.KindGeneric {
		return fmt.Sprintf("%s (%s: %s)", t.Name, t.SystemName(), strings.Join(slices.Sorted(maps.Keys(t.Nodes)), ", "))
	}
	if t.Name == "" && len(t.Endpoints) > 0 {
		return t.Endpoints[0]
	}
	return t.Name
}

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

// Operator identifies this process in rolls: as Claimant, with the name of the target's client certificate.
func (t Target) Operator() string {
	if t.Cert != "" && t.Kind != roll.KindGeneric {
		if found, err := pki.Survey(t.Cert, time.Now()); err == nil && len(found) > 0 && found[0].Name != "" {
			return Claimant() + " as " + found[0].Name
		}
	}
	return Claimant()
}

// Target returns the selected cluster. Flags override the environment, which overrides the
// operator's file.
func (a *App) Target(c *cli.Context) (Target, error) {
	direct := ClusterContext{Endpoints: c.StringSlice("endpoint"), CA: c.String("ca"), Cert: c.String("cert"), Key: c.String("key")}
	if len(direct.Endpoints) > 0 {
		if c.IsSet("cluster") {
			return Target{}, Usagef("--cluster and --endpoint exclude each other")
		}
		return a.directTarget(c.Context, direct)
	}
	if c.IsSet("ca") || c.IsSet("cert") || c.IsSet("key") {
		return Target{}, WithHint(Usagef("--ca, --cert and --key go with --endpoint"),
			"leave them out, because a context has its own certificates, or name a node with --endpoint https://HOST:8433")
	}
	path, err := a.ContextsPath()
	if err != nil {
		return Target{}, err
	}
	file, err := Interruptible(c.Context, func() (Contexts, error) { return ReadContexts(path) })
	if err != nil {
		return Target{}, err
	}
	if chosen, _ := a.Env("TIDAL_CONFIG"); chosen != "" && !file.exists {
		return Target{}, WithHint(Usagef("no cluster to talk to: TIDAL_CONFIG names %s, and there is no such file", chosen), "`tidal context add` and `tidal dev` make one")
	}
	fromEnv, _ := a.Env("TIDAL_CLUSTER")
	name := cmp.Or(c.String("cluster"), fromEnv, file.Current)
	if name == "" && !file.exists {
		return a.TargetAt(ClusterContext{Endpoints: []string{"http://" + config.Default().Node.Listen}}), nil // of `tidal serve --single`
	}
	if name == "" {
		return Target{}, WithHint(Usagef("no cluster to talk to"),
			fmt.Sprintf("`tidal context use NAME` selects a context of %s, `tidal context add` and `tidal dev` make one", path))
	}
	t, err := a.ContextTarget(path, file, name)
	if err != nil {
		return Target{}, err
	}
	return t, t.CheckKind(name, path)
}

// ContextTarget returns the target of a context in the operator's file at path.
func (a *App) ContextTarget(path string, file Contexts, name string) (Target, error) {
	c, ok := file.Clusters[name]
	if !ok {
		origin := ""
		if fromEnv, _ := a.Env("TIDAL_CLUSTER"); name == fromEnv {
			origin = ", which TIDAL_CLUSTER names"
		}
		hint := knownClusters(name, file)
		if chosen, _ := a.Env("TIDAL_CONFIG"); chosen == path {
			hint += " (TIDAL_CONFIG selects this file; unset it to use your usual one)"
		}
		return Target{}, WithHint(Usagef("%s has no cluster %q%s", path, name, origin), hint)
	}
	hints := &contextHints{path: path + hintsSuffix, name: name, endpoints: c.Endpoints}
	return Target{Name: name, hints: hints, notef: a.Notef, dial: a.Dial, ClusterContext: c}, nil
}

// directTarget returns the target of --endpoint. Its certificates default to those of the
// current context.
func (a *App) directTarget(ctx context.Context, direct ClusterContext) (Target, error) {
	plain := !slices.ContainsFunc(direct.Endpoints, func(e string) bool { return strings.HasPrefix(e, "https:") })
	if plain || direct.CA != "" || direct.Cert != "" || direct.Key != "" {
		return a.TargetAt(direct), nil
	}
	path, err := a.ContextsPath()
	if err != nil {
		return a.TargetAt(direct), nil //nolint:nilerr // without a home there are no contexts
	}
	file, err := Interruptible(ctx, func() (Contexts, error) { return ReadContexts(path) })
	if err != nil {
		return Target{}, err
	}

	fromEnv, _ := a.Env("TIDAL_CLUSTER")
	currentName := cmp.Or(fromEnv, file.Current)
	current := file.Clusters[currentName]
	direct.CA = current.CA
	direct.Cert = current.Cert
	direct.Key = current.Key

	target := a.TargetAt(direct)
	if current.Kind == roll.KindGeneric {
		target.lendingRecipe = currentName
	}
	return target, nil
}

func knownClusters(name string, file Contexts) string {
	known := slices.Sorted(maps.Keys(file.Clusters))
	if near := config.Nearest(name, known); near != "" {
		return "did you mean " + near + "?"
	}
	add := "`tidal context add " + name + " --endpoint URL --ca FILE --cert FILE --key FILE` adds a running cluster of tidal, and " +
		"`tidal context add " + name + " --profile SYSTEM --node ID=HOST` one of etcd, NATS, Patroni or Valkey"
	if len(known) == 0 {
		return add + "; `tidal dev` starts a cluster to try"
	}
	return "it has " + strings.ReplaceAll(FirstFew(known), ";", ",") + "; " + add
}

// Files returns the paths of the target's certificates.
func (t Target) Files() pki.Files {
	return pki.Files{CA: t.CA, Cert: t.Cert, Key: t.Key}
}

// ShortName returns the context's name, or the first endpoint without its scheme.
func (t Target) ShortName() string {
	if t.Name != "" {
		return t.Name
	}
	return strings.TrimPrefix(strings.TrimPrefix(t.Endpoints[0], "https://"), "http://")
}

// TargetAt returns the target of endpoints and files that belong to no context.
func (a *App) TargetAt(c ClusterContext) Target {
	return Target{notef: a.Notef, dial: a.Dial, ClusterContext: c}
}
