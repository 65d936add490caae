package contexts

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
	"tidal/roll/contexts"
	"tidal/roll/plans"
	"tidal/roll/profile"
	"tidal/roll/profile/systems"
)

// These flags are also looked up by name, to learn whether they were given.
const (
	flagKubeContext = "kube-context"
	flagNamespace   = "namespace"
)

// recipeFlags holds the values of the flags that describe a recipe.
type recipeFlags struct {
	// profile is the value of --profile, or "" if that flag is missing.
	profile string

	given       profile.Cluster // It has the flags that need no parsing.
	nodes       cli.StringSlice
	values      cli.StringSlice
	command     string
	sharesHosts cli.StringSlice
	secrets     cli.StringSlice
}

// definitions returns the flags for a command. They store their values in f.
func (f *recipeFlags) definitions() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:        "profile",
			Destination: &f.profile,
			Usage:       "the `SYSTEM`: " + strings.Join(systems.Names(), ", "),
		},
		&cli.StringSliceFlag{
			Name:        "node",
			Destination: &f.nodes,
			Usage:       "a node of that system, `ID=HOST[:PORT]` (may be repeated)",
		},
		&cli.StringSliceFlag{
			Name:        "set",
			Destination: &f.values,
			Usage:       "change a value of the profile, `KEY=VALUE`, such as port=7000, or b.pg_port=5433 for one node (may be repeated)",
		},
		&cli.StringFlag{
			Name:        "unit",
			Destination: &f.given.Unit,
			Usage:       "restart this systemd `UNIT` over ssh; it may have {node} and {port}",
			DefaultText: "as in Debian",
		},
		&cli.StringFlag{
			Name:        "statefulset",
			Destination: &f.given.StatefulSet,
			Usage:       "restart by deleting the pods of StatefulSet `S`; the nodes' ids are the pods' names",
		},
		&cli.StringFlag{
			Name:        flagNamespace,
			Destination: &f.given.Namespace,
			Usage:       "the StatefulSet's namespace `NS`",
			Value:       "default",
		},
		&cli.StringFlag{
			Name:        flagKubeContext,
			Destination: &f.given.KubeContext,
			Usage:       "reach the pods through the kubectl context `NAME`",
			DefaultText: "the current one",
		},
		&cli.StringFlag{
			Name:        "command",
			Destination: &f.command,
			Usage:       "restart with this shell `COMMAND`, with {node}, {host} and {port}; or make patch-ssh or reboot-ssh the default",
		},
		&cli.StringSliceFlag{
			Name:        "shares-hosts",
			Destination: &f.sharesHosts,
			Usage:       "`NAME` of another cluster on the same machines, which rolls must respect (may be repeated)",
		},
		&cli.StringFlag{
			Name:        "ca",
			Destination: &f.given.CA,
			Usage:       "connect with TLS, and trust the authorities in `FILE`",
		},
		&cli.StringFlag{Name: "cert", Destination: &f.given.Cert, Usage: "`FILE` of the client certificate"},
		&cli.StringFlag{Name: "key", Destination: &f.given.Key, Usage: "`FILE` of the client's private key"},
		&cli.StringSliceFlag{
			Name:        "secret",
			Destination: &f.secrets,
			Usage:       "`NAME` of an environment variable with a password (may be repeated)",
		},
	}
}

// recipe returns the recipe that the flags describe, for a cluster with the given name. It returns
// a usage error if the flags are invalid, or if the recipe could not be read.
func (f *recipeFlags) recipe(c *cli.Context, name string) (profile.Recipe, error) {
	cluster, err := f.clusterWith(c, name, nil)
	if err != nil {
		return profile.Recipe{}, usageError(c, err)
	}

	recipe, err := profile.RecipeOf(cluster)
	return recipe, usageError(c, err)
}

// changeableFlags returns the names of the flags that changes accepts.
func changeableFlags() []string { return []string{"ca", "cert", "key", "secret", "set", "unit"} }

// changes returns the keys of a recipe that the flags set. It returns a usage error if the flags are invalid.
func (f *recipeFlags) changes(c *cli.Context, name string, former *contexts.ClusterContext) ([]contexts.RecipeSetting, error) {
	f.profile = former.Profile
	var nodes []profile.Node
	for id := range former.Nodes {
		nodes = append(nodes, profile.Node{ID: id})
	}

	given, err := f.clusterWith(c, name, nodes)
	if err != nil {
		return nil, usageError(c, err)
	}

	settings, err := profile.Changes(given, former)
	return settings, usageError(c, err)
}

// usageError returns nil for a nil cause.
func usageError(c *cli.Context, cause error) error {
	if cause == nil {
		return nil
	}

	command := c.Command.HelpName
	return fault.WithHint(fault.Usagef("%s: %v", command, cause), "`"+command+" --help` has examples")
}

// clusterWith returns the cluster that the flags describe. It has some nodes besides those of --node.
func (f *recipeFlags) clusterWith(c *cli.Context, name string, nodes []profile.Node) (profile.Cluster, error) {
	if err := f.checkCombination(c); err != nil {
		return profile.Cluster{}, err
	}

	cluster := f.given
	cluster.Profile = f.profile
	cluster.Name = name
	cluster.Nodes = nodes
	cluster.Values = map[string]string{}
	cluster.Secrets = f.secrets.Value()
	cluster.SharesHosts = f.sharesHosts.Value()
	cluster.Command = f.shellCommand()
	if f.command == plans.PresetPatch || f.command == plans.PresetReboot {
		cluster.Preset = f.command
	}

	for _, text := range f.nodes.Value() {
		node, err := profile.ParseNode(text)
		if err != nil {
			return profile.Cluster{}, err
		}
		cluster.Nodes = append(cluster.Nodes, node)
	}

	for _, text := range f.values.Value() {
		if err := profile.ApplySetting(&cluster, text); err != nil {
			return profile.Cluster{}, err
		}
	}

	// Make the paths absolute, because the meaning of a relative path would depend on where the
	// user saves the file.
	for _, path := range []*string{&cluster.CA, &cluster.Cert, &cluster.Key} {
		if *path == "" {
			continue
		}
		absolute, err := filepath.Abs(*path)
		if err != nil {
			return profile.Cluster{}, err
		}
		*path = absolute
	}
	for key, list := range cluster.Values {
		if !systems.ListsFiles(key) {
			continue
		}
		absolute, err := withAbsolutePaths(list)
		if err != nil {
			return profile.Cluster{}, err
		}
		cluster.Values[key] = absolute
	}
	return cluster, nil
}

// withAbsolutePaths rewrites a value of a recipe that lists files.
func withAbsolutePaths(list string) (_ string, err error) {
	paths := systems.ParseList(list)
	for i, path := range paths {
		if path == "" {
			continue
		}
		if paths[i], err = filepath.Abs(path); err != nil {
			return "", err
		}
	}
	return strings.Join(paths, ","), nil
}

// shellCommand returns the value of --command, or "" if that names a preset. With a preset, the
// recipe restarts its nodes with systemd.
func (f *recipeFlags) shellCommand() string {
	switch f.command {
	case plans.PresetPatch, plans.PresetReboot, plans.PresetSystemd:
		return ""
	}
	return f.command
}

// checkCombination refuses flags that exclude each other, or that need another flag.
func (f *recipeFlags) checkCombination(c *cli.Context) error {
	unitConflicts := f.given.Unit != "" && (f.given.StatefulSet != "" || f.shellCommand() != "")
	statefulSetConflicts := f.given.StatefulSet != "" && f.command != ""
	hasKubernetesFlag := c.IsSet(flagNamespace) || c.IsSet(flagKubeContext)

	switch {
	case f.command == plans.PresetFly:
		return errors.New("the preset fly-machines is only for tidal clusters")
	case f.profile == "":
		return fmt.Errorf("--profile is missing: want %s", strings.Join(systems.Names(), ", "))
	case unitConflicts || statefulSetConflicts:
		return errors.New("--unit, --statefulset and --command exclude each other")
	case f.given.StatefulSet == "" && hasKubernetesFlag:
		return errors.New("--namespace and --kube-context go with --statefulset")
	}
	return nil
}
