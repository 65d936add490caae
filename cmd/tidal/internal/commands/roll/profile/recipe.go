package profile

import (
	"errors"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/fault"
	"tidal/roll"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

// Recipe is a valid recipe for one cluster.
type Recipe struct {
	// File is a complete operator's file that has only this cluster.
	File string
	// Sections is the part of File that describes the cluster. It begins with [clusters.NAME].
	Sections string
	// Context is the content of Sections.
	Context contexts.ClusterContext
	// WhyNoRoll is set if the recipe serves only for looking, and says how to mend that.
	WhyNoRoll string
}

// Recipe returns the recipe that the flags describe, for a cluster with the given name. It returns
// a usage error if the flags are invalid, or if the recipe could not be read.
func (f *Flags) Recipe(c *cli.Context, name string) (Recipe, error) {
	cluster, err := f.clusterWith(c, name, nil)
	if err != nil {
		return Recipe{}, usageError(c, err)
	}

	recipe, err := recipeOf(cluster)
	if err != nil {
		return Recipe{}, usageError(c, err)
	}
	return recipe, nil
}

func usageError(c *cli.Context, cause error) error {
	command := c.Command.HelpName
	return fault.WithHint(fault.Usagef("%s: %v", command, cause), "`"+command+" --help` has examples")
}

// recipeOf renders a cluster, and reads the result as a roll would.
func recipeOf(cluster Cluster) (Recipe, error) {
	text, err := Render(cluster)
	if err != nil {
		return Recipe{}, err
	}

	file, err := contexts.ParseContexts([]byte(text))
	if err != nil {
		return Recipe{}, err
	}
	context := file.Clusters[cluster.Name]
	config, err := recipe.Read(cluster.Name, &context.Settings)
	if err != nil {
		return Recipe{}, errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}

	const heading = "[clusters."
	_, afterHeading, _ := strings.Cut(text, "\n"+heading)
	recipe := Recipe{File: text, Sections: heading + afterHeading, Context: context}

	if check := config.CheckRestart(); check.Level == roll.Block {
		recipe.WhyNoRoll = "you can look at this cluster, but a roll will refuse it: " + check.Detail + "; " + check.Hint
	}

	return recipe, nil
}
