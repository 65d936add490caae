package contexts

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/profile/systems"
)

func (a *app) addCommand() *cli.Command {
	flags := &recipeFlags{}
	tidalFlags := []cli.Flag{
		&cli.StringSliceFlag{Name: "endpoint", Usage: "`URL` of a node of tidal (may be repeated)"},
		&cli.StringFlag{Name: "cluster-id", Usage: "refuse every cluster of tidal but the one with this `ID`"},
	}
	fileFlags := []cli.Flag{
		&cli.BoolFlag{Name: "use", Usage: "make it the current context"},
		&cli.BoolFlag{Name: "force", Usage: "change an existing context"},
	}

	return &cli.Command{
		Name:  "add",
		Usage: "add a context, for tidal or for another system",
		UsageText: "tidal context add NAME --endpoint URL [--ca FILE --cert FILE --key FILE] [--use]\n" +
			"tidal context add NAME --profile SYSTEM --node ID=HOST... [--unit UNIT | --statefulset S | --command COMMAND]\n" +
			"tidal context add NAME --force [--ca FILE] [--cert FILE] [--key FILE] [--set KEY=VALUE] [--unit UNIT] [--secret NAME]\n" +
			"tidal context add NAME --profile SYSTEM --force",
		Description: "The context becomes current if none is. Comments and other contexts in the operator's file are preserved.\n\n" +
			"With --endpoint, it checks the certificates of a tidal cluster, and stores their absolute paths.\n\n" +
			"With --profile, it writes the recipe for another system, which by default restarts a node with systemd over ssh.\n" +
			"As in tidal cluster create, the nodes may also follow NAME as arguments: a=db-a b=db-b c=db-c.\n\n" +
			"Without --endpoint and --node, --force changes the settings that you give, and keeps all others. With one of them,\n" +
			"it replaces the endpoints and certificates, or the whole recipe. With only --profile, it replaces the rules that an\n" +
			"earlier release copied into a recipe. Before it replaces a recipe or its rules, it saves the former file.",
		Flags:  slices.Concat(tidalFlags, flags.definitions(), fileFlags),
		Action: func(c *cli.Context) error { return a.add(c, flags) },
	}
}

func (a *app) add(c *cli.Context, flags *recipeFlags) error {
	argumentNames, err := takeNodeArguments(c)
	if err != nil {
		return err
	}
	f, err := a.open(c, argumentNames...)
	if err != nil {
		return err
	}

	// A context that was written by hand may have any name.
	name := c.Args().First()
	_, exists := f.Clusters[name]
	if !exists && !regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9_-]{0,62}$`).MatchString(name) {
		return fault.WithHint(fault.Usagef("context add: %q is not a name for a context", name), "use up to 63 letters, digits, dashes and underscores")
	}

	if exists && changesSingleSettings(c) {
		return a.changeSettings(c, &f, name, flags)
	}
	meansAnExistingContext := c.Bool("force") && changesSingleSettings(c) && flags.profile == ""
	if meansAnExistingContext {
		return fault.WithHint(fault.Usagef("context add: there is no context %s to change in %s", name, f.path),
			"`tidal context list` lists the contexts; a new one needs --endpoint, or --profile and its nodes")
	}
	if flags.profile != "" {
		return a.addRecipe(c, &f, name, flags)
	}
	return a.addEndpoints(c, &f, name)
}

// takeNodeArguments treats an argument such as a=HOST like --node a=HOST, because `tidal cluster create` takes its nodes
// in that form. It returns the names of the arguments that the command line may have.
func takeNodeArguments(c *cli.Context) ([]string, error) {
	names := []string{"NAME"}

	for _, argument := range c.Args().Tail() {
		if !strings.Contains(argument, "=") {
			break
		}
		if err := c.Set("node", argument); err != nil {
			return nil, err
		}
		names = append(names, "ID=HOST")
	}

	return names, nil
}

// addEndpoints is `tidal context add` for a tidal cluster.
func (a *app) addEndpoints(c *cli.Context, f *operatorFile, name string) error {
	hint := "add --profile with one of " + strings.Join(systems.Names(), ", ") + ", or name a node of tidal with --endpoint"
	if former := f.Clusters[name]; former.Profile != "" {
		hint = "to replace the whole recipe, give --profile " + former.Profile + ", --force and every node; " +
			"to change one node, edit it in " + f.path
	}
	if c.IsSet("node") {
		return fault.WithHint(fault.Usagef("context add: a node such as %s goes with --profile", c.StringSlice("node")[0]), hint)
	}
	if flag := firstRecipeFlag(c, "ca", "cert", "key", "kube-context"); flag != "" {
		return fault.WithHint(fault.Usagef("context add: --%s goes with --profile", flag), hint)
	}

	next, err := contextOf(c)
	if err != nil {
		return contexts.ExplainIfNewContextIsEtcd(c.Context, name, next, err)
	}
	switch old, exists := f.Clusters[name]; {
	case exists && old.Kind != "" && old.Kind != "tidal":
		return refusal(fmt.Errorf("context %s exists, and is for another system than tidal", name), "choose another name")
	case exists && !c.Bool("force") && !sameContext(&old, &next):
		return refusal(fmt.Errorf("context %s exists in %s", name, f.path), "--force replaces its endpoints and certificates")
	}
	current, err := contexts.WriteContext(f.path, name, next)
	if err != nil {
		return err
	}
	if err = a.announce(c, f, name, current); err != nil {
		return err
	}
	if next.Cert == "" && strings.HasPrefix(next.Endpoints[0], "https:") {
		a.Notef("warning: a node refuses clients without a certificate; repeat this command with --ca, --cert, --key and --force")
		return nil
	}
	a.Notef("next: wait for the nodes, restart them one by one, and watch them:\n"+
		"  tidal wait ready --cluster %[1]s\n  tidal roll --cluster %[1]s\n  tidal top --cluster %[1]s", name)
	return nil
}

// announce says where a context has been written. It selects the context if --use or isDefault asks for that.
func (a *app) announce(c *cli.Context, f *operatorFile, name string, isDefault bool) error {
	a.Notef("context %s is in %s", name, f.path)
	if isDefault || c.Bool("use") {
		return a.useWritten(f.path, name)
	}
	a.Notef("the current context stays %s; `tidal context use %s` or --cluster %s selects the new one", f.Current, name, name)
	return nil
}

// contextOf returns the context that the flags describe, if a client can be made from it.
func contextOf(c *cli.Context) (next contexts.ClusterContext, err error) {
	next = contexts.ClusterContext{
		CA: c.String("ca"), Cert: c.String("cert"), Key: c.String("key"),
		KubeContext: c.String("kube-context"), ClusterID: c.String("cluster-id"),
	}
	for _, list := range c.StringSlice("endpoint") {
		next.Endpoints = append(next.Endpoints, strings.Split(list, ",")...)
	}
	if len(next.Endpoints) == 0 {
		return next, fault.WithHint(fault.Usagef("context add: --endpoint is missing"),
			"name a node with --endpoint https://HOST:8433, or another system with --profile")
	}

	return usableContext(next)
}

// usableContext returns a context with absolute paths, if a client can be made from it.
func usableContext(next contexts.ClusterContext) (_ contexts.ClusterContext, err error) {
	for _, path := range []*string{&next.CA, &next.Cert, &next.Key} {
		if *path == "" {
			continue
		}
		if *path, err = filepath.Abs(*path); err != nil {
			return next, err
		}
	}
	cl, err := contexts.Target{ClusterContext: next}.Connect()
	if err == nil {
		cl.Close()
	}
	return next, err
}

// sameContext reports whether writing next would leave old as it is.
func sameContext(old, next *contexts.ClusterContext) bool {
	return slices.Equal(old.Endpoints, next.Endpoints) && old.CA == next.CA && old.Cert == next.Cert && old.Key == next.Key &&
		old.KubeContext == next.KubeContext && old.ClusterID == next.ClusterID
}

// changesSingleSettings reports whether the command line has settings, but no nodes.
func changesSingleSettings(c *cli.Context) bool {
	namesNodes := c.IsSet("endpoint") || c.IsSet("node")
	hasSetting := firstRecipeFlag(c, "profile") != "" || c.IsSet("cluster-id")

	return hasSetting && !namesNodes
}

func (a *app) changeSettings(c *cli.Context, f *operatorFile, name string, flags *recipeFlags) error {
	if !c.Bool("force") {
		return refusal(fmt.Errorf("context %s exists in %s", name, f.path), "--force changes these settings, and keeps all others")
	}

	var err error
	if former := f.Clusters[name]; former.IsGeneric() {
		err = changeRecipe(c, f, name, flags)
	} else {
		err = changeEndpointSettings(c, f, name)
	}
	if err != nil {
		return err
	}

	a.Notef("changed context %s in %s", name, f.path)
	if c.Bool("use") {
		return a.useWritten(f.path, name)
	}

	return nil
}

func changeEndpointSettings(c *cli.Context, f *operatorFile, name string) error {
	if flag := firstRecipeFlag(c, "ca", "cert", "key", "kube-context"); flag != "" {
		return fault.Usagef("context add: --%s is for another system, and context %s is for tidal", flag, name)
	}

	former := f.Clusters[name]
	next, err := usableContext(contexts.ClusterContext{
		Endpoints:   former.Endpoints,
		CA:          cmp.Or(c.String("ca"), former.CA),
		Cert:        cmp.Or(c.String("cert"), former.Cert),
		Key:         cmp.Or(c.String("key"), former.Key),
		KubeContext: cmp.Or(c.String("kube-context"), former.KubeContext),
		ClusterID:   cmp.Or(c.String("cluster-id"), former.ClusterID),
	})
	if err != nil {
		return err
	}

	_, err = contexts.WriteContext(f.path, name, next)
	return err
}

func changeRecipe(c *cli.Context, f *operatorFile, name string, flags *recipeFlags) error {
	former := f.Clusters[name]
	editOrReplace := "edit the recipe in " + f.path + ", or replace all of it with --profile and each --node"

	unchangeable := firstRecipeFlag(c, append(changeableFlags(), "profile")...)
	switch {
	case c.IsSet("cluster-id"):
		return fault.Usagef("context add: --cluster-id is for tidal, and context %s is for another system", name)
	case unchangeable != "":
		changeable := "--" + strings.Join(changeableFlags(), ", --")
		return fault.WithHint(fault.Usagef("context add: --%s needs --node; only %s change a single setting", unchangeable, changeable), editOrReplace)
	case former.Profile == "":
		return refusal(fmt.Errorf("context %s has no built-in profile", name), editOrReplace)
	case !slices.Contains([]string{"", former.Profile}, flags.profile):
		return refusal(fmt.Errorf("context %s has the rules for %s, not for %s", name, former.Profile, flags.profile), editOrReplace)
	}

	settings, err := flags.changes(c, name, &former)
	if err != nil {
		return err
	}

	files := pki.Files{CA: cmp.Or(c.String("ca"), former.CA), Cert: cmp.Or(c.String("cert"), former.Cert), Key: cmp.Or(c.String("key"), former.Key)}
	if _, err = contexts.ClientTLS(files); err != nil {
		return err
	}

	return contexts.SetInRecipe(f.path, name, settings, func(changed contexts.ClusterContext) error {
		_, err := contexts.ReadRecipe(f.path, contexts.Target{Name: name, ClusterContext: changed})
		return err
	})
}
