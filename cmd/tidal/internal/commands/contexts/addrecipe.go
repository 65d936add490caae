package contexts

import (
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll/contexts"
	"tidal/roll/profile"
	"tidal/roll/profile/systems"
)

// addRecipe is `tidal context add --profile`.
func (a *app) addRecipe(c *cli.Context, f *operatorFile, name string, flags *recipeFlags) error {
	for _, tidalFlag := range []string{"endpoint", "cluster-id"} {
		if c.IsSet(tidalFlag) {
			return fault.WithHint(fault.Usagef("context add: --%s and --profile exclude each other", tidalFlag),
				"--profile is for another system than tidal; name its nodes with --node ID=HOST")
		}
	}
	if err := profile.CheckName(flags.profile); err != nil {
		return fault.WithHint(fault.Usagef("context add: %v", err), "for another system, write a recipe with probes: "+contexts.ContextsHint)
	}

	former, exists := f.Clusters[name]
	if exists && !former.IsGeneric() {
		return refusal(fmt.Errorf("context %s exists, and is of kind %s", name, cmp.Or(former.Kind, "tidal")),
			"choose another name, or first run `tidal context remove "+shelltext.Quote(name)+"`")
	}

	var err error
	if c.IsSet("node") {
		err = a.writeRecipe(c, f, name, flags)
	} else {
		err = a.convertRecipe(c, f, name, flags.profile)
	}
	if err != nil {
		return err
	}

	isDefault := f.Current == "" || f.Current == name
	if err = a.announce(c, f, name, isDefault); err != nil {
		return err
	}
	a.Notef("next: see the nodes, and what a roll would do:\n"+
		"  tidal status --cluster %[1]s\n  tidal roll --cluster %[1]s --dry-run", shelltext.Quote(name))
	return nil
}

// writeRecipe writes the whole recipe that the flags describe, unless the file has it already.
func (a *app) writeRecipe(c *cli.Context, f *operatorFile, name string, flags *recipeFlags) error {
	next, err := flags.recipe(c, name)
	if err != nil {
		return err
	}

	// This is no error, because a script may create the files afterwards.
	if _, unreadable := contexts.ClientTLS(contexts.Target{ClusterContext: next.Context}.Files()); unreadable != nil {
		a.Notef("warning: no command can reach this cluster until you correct this: %v", unreadable)
	}
	if next.WhyNoRoll != "" {
		a.Notef("warning: %s", next.WhyNoRoll)
	}
	if !systems.NamesLogin(next.Context.Values) {
		a.Notef("a roll can log in as your applications at each restarted node. For that, export %s, and run:\n"+
			"  tidal context add %s --force --set %s=NAME", systems.VariableClientPassword, shelltext.Quote(name), systems.ValueClientUser)
	}

	former, exists := f.Clusters[name]
	if exists && reflect.DeepEqual(former, next.Context) {
		return nil
	}
	if exists && !c.Bool("force") {
		return refusal(fmt.Errorf("context %s exists in %s, with another recipe", name, f.path),
			"--force replaces the whole recipe, and saves the former file")
	}

	copyPath, err := contexts.WriteRecipe(f.path, name, next.Sections, next.Context)
	if err != nil {
		return err
	}
	if copyPath != "" {
		a.Notef("replaced the recipe of %s; the former file is saved as %s", name, copyPath)
	}
	return nil
}

// convertRecipe replaces the rules that an earlier release copied into a recipe with the built-in ones.
func (a *app) convertRecipe(c *cli.Context, f *operatorFile, name, profileName string) error {
	former, exists := f.Clusters[name]
	if !exists {
		return fault.WithHint(fault.Usagef("context add: --node is missing"), "name each node with --node ID=HOST")
	}
	hasBuiltInRules := former.Profile == profileName
	if hasBuiltInRules && profile.PresetInRestart(&former.Settings) == "" {
		a.Notef("context %s has the built-in rules for %s already", name, profileName)
		return nil
	}
	if err := checkIsCopyOf(profileName, name, &former); err != nil && !hasBuiltInRules {
		return err
	}
	if !c.Bool("force") {
		return refusal(fmt.Errorf("context %s exists in %s", name, f.path),
			"--force replaces its copied rules with the built-in ones, and saves the former file")
	}

	if err := a.movePresetOutOfRestart(f, name, &former); err != nil || hasBuiltInRules {
		return err
	}

	edit := profile.Conversion(former, profileName)
	converted := contexts.Target{Name: name, ClusterContext: former}
	converted.Settings = edit.Result
	if _, err := contexts.ReadRecipe(f.path, converted); err != nil {
		return fault.WithHint(err, "nothing was changed; correct that in "+f.path+", or replace the whole recipe by adding --node")
	}

	copyPath, err := contexts.EditRecipe(f.path, name, edit)
	if err != nil {
		return err
	}
	a.Notef("context %s now has the built-in rules for %s", name, profileName)
	a.Notef("removed these keys: %s", strings.Join(edit.RemovedKeys, ", "))
	a.Notef("if you had edited one of them, it is in the former file, which is saved as %s", copyPath)
	return nil
}

// movePresetOutOfRestart makes a preset the default of the recipe's rolls, if its name stands in the place of the restart
// command. Such a recipe has no command that restarts a node without its machine, so that key gets one which fails.
func (a *app) movePresetOutOfRestart(f *operatorFile, name string, cluster *contexts.ClusterContext) error {
	preset := profile.PresetInRestart(&cluster.Settings)
	if preset == "" {
		return nil
	}

	settings := []contexts.RecipeSetting{
		{Path: []string{"restart"}, Value: config.Quote("false")},
		{Path: []string{"roll", "command"}, Value: config.Quote(preset)},
	}
	err := contexts.SetInRecipe(f.path, name, settings, func(edited contexts.ClusterContext) error {
		*cluster = edited
		return nil
	})
	if err != nil {
		return err
	}

	a.Notef("context %s now rolls with --command %s by default, and has no restart command of its own", name, preset)
	return nil
}

// checkIsCopyOf refuses a recipe unless an earlier release copied the rules of the given profile into it.
func checkIsCopyOf(profileName, name string, former *contexts.ClusterContext) error {
	const replaceWholeRecipe = "to replace the whole recipe, name each node with --node ID=HOST, and add --force"

	copiedProfile := profile.CopiedProfile(&former.Settings)
	if copiedProfile == "" {
		return refusal(fmt.Errorf("context %s has no copied rules that the profile %s could replace", name, profileName), replaceWholeRecipe)
	}
	if copiedProfile != profileName {
		return refusal(fmt.Errorf("context %s has the rules for %s, not for %s", name, copiedProfile, profileName),
			"use --profile "+copiedProfile+"; or, "+replaceWholeRecipe)
	}
	return nil
}

// firstRecipeFlag returns the name of the first flag for a recipe that is given, or "". It skips the allowed ones.
func firstRecipeFlag(c *cli.Context, allowed ...string) string {
	var flags recipeFlags
	for _, flag := range console.FlagNames(flags.definitions()) {
		if c.IsSet(flag) && !slices.Contains(allowed, flag) {
			return flag
		}
	}
	return ""
}

// refusal returns the error for a context that must stay as it is.
func refusal(reason error, hint string) error {
	return fault.WithHint(fault.WithCode(fault.Refused, reason), hint)
}
