package roll

import (
	"cmp"
	"io"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/recipeflags"
)

// initFlags holds the values of the flags of `tidal roll init`.
type initFlags struct {
	recipe       recipeflags.Flags
	cluster      string
	appendToFile bool
}

func (a *app) initCommand() *cli.Command {
	flags := &initFlags{}
	return &cli.Command{
		Name:      "init",
		Usage:     "print an operator's file to watch and roll etcd, NATS, Valkey or Patroni",
		UsageText: "tidal roll init --profile etcd --node a=HOST --node b=HOST --node c=HOST [--unit NAME | --statefulset NAME | --command COMMAND]",
		Description: "The file is yours to edit. By default it restarts a node with systemd over ssh. This command contacts no node,\n" +
			"and writes no file. `tidal context add --profile` writes the same recipe into your operator's file.",
		Flags: append(
			flags.recipe.Definitions(),
			&cli.StringFlag{
				Name:        "cluster",
				Destination: &flags.cluster,
				Usage:       "`NAME` of the cluster in the file",
				DefaultText: "the profile",
			},
			&cli.BoolFlag{
				Name:        "append",
				Destination: &flags.appendToFile,
				Usage:       "print only the cluster, to be added to an existing file with >>",
			},
		),
		Action: func(c *cli.Context) error { return a.printRecipe(c, flags) },
	}
}

func (a *app) printRecipe(c *cli.Context, flags *initFlags) error {
	if _, err := console.Args(c); err != nil {
		return err
	}

	name := cmp.Or(flags.cluster, flags.recipe.Profile)
	recipe, err := flags.recipe.Recipe(c, name)
	if err != nil {
		return err
	}

	if recipe.WhyNoRoll != "" {
		a.Notef("warning: %s", recipe.WhyNoRoll)
	}

	text := recipe.File
	if flags.appendToFile {
		text = "\n" + recipe.Sections
	}
	_, err = io.WriteString(a.Stdout, text)
	return err
}
