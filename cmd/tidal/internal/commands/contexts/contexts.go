package contexts

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/roll/contexts"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal context`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	return &cli.Command{
		Name:  "context",
		Usage: "list, select and edit the clusters that commands talk to",
		Description: "A context has the endpoints and certificates of one cluster, or the recipe for another system. Contexts are\n" +
			"kept in the operator's file: $TIDAL_CONFIG, or ~/.config/tidal/config.toml. These commands contact no node.",
		Subcommands: []*cli.Command{
			{Name: "list", Usage: "list the contexts; * marks the one that commands use", Flags: []cli.Flag{console.OutputFlag()}, Action: a.list},
			{
				Name: "show", Usage: "print a context, and what is known of its cluster", UsageText: "tidal context show [CONTEXT]",
				Flags: []cli.Flag{console.OutputFlag()}, Action: a.show,
			},
			{Name: "use", Usage: "make a context the current one", UsageText: "tidal context use CONTEXT", Action: a.use},
			a.addCommand(),
			{Name: "remove", Usage: "delete a context; its cluster and its certificates stay", UsageText: "tidal context remove CONTEXT", Action: a.delete},
			{
				Name: "reset", Usage: "forget the cluster id and the members that a context has seen", UsageText: "tidal context reset [CONTEXT]",
				Description: "The next command accepts the cluster that answers at the endpoints.", Action: a.forget,
			},
		},
	}
}

// operatorFile is the operator's file with the context that commands use.
type operatorFile struct {
	contexts.Contexts

	path, selected string
}

// open checks the arguments of a command, and reads the operator's file.
func (a *app) open(c *cli.Context, names ...string) (f operatorFile, err error) {
	if _, err = console.Args(c, names...); err != nil {
		return f, err
	}
	if err = console.RefuseEmptyArgs(c, "CONTEXT"); err != nil {
		return f, err
	}
	if f.path, err = a.Selector().ContextsPath(); err != nil {
		return f, err
	}
	f.Contexts, err = files.Interruptible(c.Context, func() (contexts.Contexts, error) { return contexts.ReadContexts(f.path) })
	fromEnv, _ := a.Env("TIDAL_CLUSTER")
	f.selected = cmp.Or(fromEnv, f.Current)
	return f, err
}

// named is open for a command whose argument is an existing context, by default the selected one.
func (a *app) named(c *cli.Context, argument string) (operatorFile, contexts.Target, error) {
	f, err := a.open(c, argument)
	if err != nil {
		return f, contexts.Target{}, err
	}
	name := cmp.Or(c.Args().First(), f.selected)
	if name == "" {
		return f, contexts.Target{}, fault.WithHint(fault.Usagef("%s has no current context", f.path), "name one; `tidal context list` lists them")
	}
	t, err := a.Selector().ContextTarget(f.path, f.Contexts, name)
	return f, t, err
}

// contextOut is the output of list and show.
type contextOut struct {
	Name        string   `json:"name"`
	Current     bool     `json:"current"`
	Kind        string   `json:"kind"`
	Endpoints   []string `json:"endpoints,omitempty"`
	Nodes       []string `json:"nodes,omitempty"` // of a generic cluster
	CA          string   `json:"ca,omitempty"`
	Cert        string   `json:"cert,omitempty"`
	Key         string   `json:"key,omitempty"`
	KubeContext string   `json:"kube_context,omitempty"`
	ClusterID   string   `json:"cluster_id,omitempty"`
	SeenID      string   `json:"seen_cluster_id,omitempty"`
	FormerIDs   []string `json:"former_cluster_ids,omitempty"`
	Members     []string `json:"seen_members,omitempty"`
}

func (f *operatorFile) describe(name string) contextOut {
	c := f.Clusters[name]
	return contextOut{
		Name: name, Current: name == f.selected, Kind: cmp.Or(c.Kind, "tidal"), Endpoints: c.Endpoints, Nodes: slices.Sorted(maps.Keys(c.Nodes)),
		CA: c.CA, Cert: c.Cert, Key: c.Key, KubeContext: c.KubeContext, ClusterID: c.ClusterID,
	}
}

// kindText names a context's system on a terminal. In a pipe it returns the kind, on which scripts rely.
func (a *app) kindText(c contexts.ClusterContext) string {
	if console.IsTerminal(a.Stdout) {
		return c.SystemName()
	}

	return cmp.Or(c.Kind, "tidal")
}

func (a *app) list(c *cli.Context) error {
	f, err := a.open(c)
	if err != nil {
		return err
	}
	if _, known := f.Clusters[f.selected]; !known && f.selected != "" {
		a.Notef("context %q is selected, but %s has none of that name; `tidal context use NAME` or TIDAL_CLUSTER selects another", f.selected, f.path)
	}
	all := []contextOut{}
	rows := [][]string{}
	for _, name := range slices.Sorted(maps.Keys(f.Clusters)) {
		out := f.describe(name)
		mark := ""
		if out.Current {
			mark = "*"
		}
		all = append(all, out)
		rows = append(rows, []string{mark, name, a.kindText(f.Clusters[name]), phrase.OrDash(strings.Join(slices.Concat(out.Endpoints, out.Nodes), ","))})
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(map[string][]contextOut{"contexts": all})
	}
	if len(all) == 0 {
		a.Notef("%s has no contexts; `tidal context add` and `tidal dev` make one", f.path)
		return nil
	}
	return a.WriteTable([]string{"CURRENT", "NAME", "KIND", "ENDPOINTS"}, rows)
}

func (a *app) show(c *cli.Context) error {
	f, t, err := a.named(c, "[CONTEXT]")
	if err != nil {
		return err
	}
	out := f.describe(t.Name)
	seen := t.Remembered()
	if !seen.Cluster.IsZero() {
		out.SeenID = seen.Cluster.String()
		out.Members = seen.Members
	}
	for _, former := range seen.Former {
		out.FormerIDs = append(out.FormerIDs, former.Cluster.String())
	}
	if console.Format(c) == console.FormatJSON {
		return a.WriteJSON(out)
	}
	rows := [][]string{
		{"name", out.Name},
		{"file", f.path},
		{"kind", a.kindText(t.ClusterContext)},
		{"endpoints", strings.Join(out.Endpoints, ",")},
		{"nodes", strings.Join(out.Nodes, ",")},
		{"ca", out.CA},
		{"cert", out.Cert},
		{"key", out.Key},
		{"kube_context", out.KubeContext},
		{"cluster_id", out.ClusterID},
		{"seen_cluster_id", out.SeenID},
		{"seen_members", strings.Join(out.Members, ",")},
		{"former_cluster_ids", strings.Join(out.FormerIDs, ",")},
	}
	return a.WriteTable([]string{"KEY", "VALUE"}, slices.DeleteFunc(rows, func(r []string) bool { return r[1] == "" }))
}

func (a *app) use(c *cli.Context) error {
	f, t, err := a.named(c, "CONTEXT")
	if err != nil {
		return err
	}
	return a.makeCurrent(f.path, t)
}

// useWritten makes a context current that this command has just written.
func (a *app) useWritten(path, name string) error {
	written, err := contexts.ReadContexts(path)
	if err != nil {
		return err
	}

	t, err := a.Selector().ContextTarget(path, written, name)
	if err != nil {
		return err
	}

	return a.makeCurrent(path, t)
}

func (a *app) makeCurrent(path string, t contexts.Target) error {
	if err := contexts.UseContext(path, t.Name); err != nil {
		return err
	}
	a.Notef("the current context is %s", t)
	if fromEnv, _ := a.Env("TIDAL_CLUSTER"); fromEnv != "" && fromEnv != t.Name {
		a.Notef("warning: commands in this shell still use context %s, which TIDAL_CLUSTER names; unset it", fromEnv)
	}
	return nil
}

func (a *app) delete(c *cli.Context) error {
	f, t, err := a.named(c, "CONTEXT")
	if err != nil {
		return err
	}
	if err = contexts.DeleteContext(f.path, t.Name); err != nil {
		return err
	}
	a.Notef("deleted context %s", t)
	if f.Current == t.Name && len(f.Clusters) > 1 {
		a.Notef("no context is current; `tidal context use` selects one")
	}
	return t.Forget()
}

func (a *app) forget(c *cli.Context) error {
	_, t, err := a.named(c, "[CONTEXT]")
	if err != nil {
		return err
	}
	if err = t.Forget(); err != nil {
		return err
	}
	if t.ClusterID != "" {
		a.Notef("context %s has forgotten the members, and still requires its cluster_id %s", t.Name, t.ClusterID)
	} else {
		a.Notef("context %s accepts the next cluster that answers at its endpoints", t.Name)
	}
	return nil
}
