package contexts

// This file changes single settings of a context that exists, as in `tidal context add NAME --force --ca FILE`.

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/recipeflags"
	"tidal/node/kit/fault"
	"tidal/pki"
	"tidal/roll/contexts"
)

// changesSingleSettings reports whether the command line has settings, but no nodes.
func changesSingleSettings(c *cli.Context) bool {
	namesNodes := c.IsSet("endpoint") || c.IsSet("node")
	hasSetting := firstRecipeFlag(c, "profile") != "" || c.IsSet("cluster-id")

	return hasSetting && !namesNodes
}

func (a *app) changeSettings(c *cli.Context, f *operatorFile, name string, flags *recipeflags.Flags) error {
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

func changeRecipe(c *cli.Context, f *operatorFile, name string, flags *recipeflags.Flags) error {
	former := f.Clusters[name]
	editOrReplace := "edit the recipe in " + f.path + ", or replace all of it with --profile and each --node"

	unchangeable := firstRecipeFlag(c, append(recipeflags.Changeable(), "profile")...)
	switch {
	case c.IsSet("cluster-id"):
		return fault.Usagef("context add: --cluster-id is for tidal, and context %s is for another system", name)
	case unchangeable != "":
		changeable := "--" + strings.Join(recipeflags.Changeable(), ", --")
		return fault.WithHint(fault.Usagef("context add: --%s needs --node; only %s change a single setting", unchangeable, changeable), editOrReplace)
	case former.Profile == "":
		return refusal(fmt.Errorf("context %s has no built-in profile", name), editOrReplace)
	case !slices.Contains([]string{"", former.Profile}, flags.Profile):
		return refusal(fmt.Errorf("context %s has the rules for %s, not for %s", name, former.Profile, flags.Profile), editOrReplace)
	}

	settings, err := flags.Changes(c, name, &former)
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
