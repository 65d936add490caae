package serve

import (
	"fmt"
	"os"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
)

// nodeFlags holds the values of the flags of `tidal serve` and `tidal config explain`. The flags
// for the configuration keys have no fields, because config.Keys defines them and config.Load
// asks for them by name.
type nodeFlags struct {
	file   string
	single bool
	check  bool // Only `tidal serve` has this flag.
}

// configFlags returns --config, --single, and a flag for each configuration key.
func configFlags(flags *nodeFlags) []cli.Flag {
	all := []cli.Flag{
		&cli.StringFlag{Name: "config", Destination: &flags.file, Usage: "read the configuration from this `FILE`"},
		&cli.BoolFlag{Name: "single", Destination: &flags.single, Usage: "run as a single-node cluster"},
	}
	for _, k := range config.Keys() {
		all = append(all, &cli.StringFlag{
			Name:     k.Flag(),
			Usage:    fmt.Sprintf("%s (`%s`, or %s)", k.Doc, k.Form, k.Env()),
			Category: "Configuration",
		})
	}
	return all
}

// sources returns the sources of a node's configuration: its file, the environment and the flags.
func (a *app) sources(c *cli.Context, flags *nodeFlags) config.Sources {
	return config.Sources{
		File: flags.file,
		Env:  a.Env,
		Flag: func(name string) (string, bool) {
			return c.String(name), c.IsSet(name)
		},
		Single: flags.single,
	}
}

// nextConfig returns a function that reads the configuration again, for node.Options.NextConfig. It
// returns nil if there is no regular file, because a pipe, for example, cannot be read twice.
func nextConfig(s config.Sources) func() (config.Config, error) {
	if info, err := os.Stat(s.File); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	return func() (config.Config, error) {
		e, err := config.Load(s)
		if err != nil {
			return config.Config{}, err
		}
		return e.Config, e.Validate()
	}
}

// loadConfig reads a node's configuration, and leaves it to the caller to call Validate. For `tidal
// serve` it also logs warnings, or runs the additional checks of --check. An error in the
// configuration has exit code 3.
func (a *app) loadConfig(c *cli.Context, flags *nodeFlags) (config.Effective, error) {
	e, err := a.load(c, a.sources(c, flags))
	if err != nil || c.Command.Name != "serve" {
		return e, err
	}
	// Check finds more errors than Validate. The caller reports those of Validate, so run Check
	// only if Validate finds none.
	if flags.check && e.Validate() == nil {
		return e, fault.WithCode(fault.Config, wrongConfig(e.Check()))
	}
	log, err := a.Logger(c)
	if err != nil {
		return e, err
	}
	for _, text := range append(a.MisspeltVariables(), warningsOf(&e)...) {
		log.WarnContext(c.Context, "the configuration is probably wrong", "problem", text)
	}
	return e, nil
}

func warningsOf(e *config.Effective) (all []string) {
	for _, w := range e.Warnings() {
		all = append(all, w.Error())
	}
	return all
}

// checkValues returns the errors of a configuration. If it has none, it prints the warnings.
func (a *app) checkValues(e *config.Effective) error {
	if err := e.Check(); err != nil {
		return fault.WithCode(fault.Config, wrongConfig(err))
	}
	for _, text := range warningsOf(e) {
		a.Notef("warning: %s", text)
	}
	return nil
}

// load reads a configuration from the sources.
func (a *app) load(c *cli.Context, s config.Sources) (config.Effective, error) {
	return files.Interruptible(c.Context, func() (config.Effective, error) {
		e, err := config.Load(s)
		return e, fault.WithHint(fault.WithCode(fault.Config, err), "`tidal config example` prints a whole file, `tidal serve --help` lists the keys")
	})
}

// ConfigCommand returns `tidal config`.
func ConfigCommand(sh console.App) *cli.Command {
	a := &app{sh}
	explainFlags := &nodeFlags{}
	return &cli.Command{
		Name:  "config",
		Usage: "print, check and explain the configuration of a node",
		Subcommands: []*cli.Command{
			a.configExampleCommand(),
			a.configCheckCommand(),
			{
				Name:   "explain",
				Usage:  "print each value of a node's configuration and where it came from",
				Flags:  append(configFlags(explainFlags), console.OutputFlag()),
				Action: func(c *cli.Context) error { return a.explainConfig(c, explainFlags) },
			},
		},
	}
}

func (a *app) explainConfig(c *cli.Context, flags *nodeFlags) error {
	if _, err := console.Args(c); err != nil {
		return err
	}
	e, err := a.loadConfig(c, flags)
	if err != nil {
		return err
	}

	type value struct {
		Key    string `json:"key"`
		Value  string `json:"value"`
		Source string `json:"source"`
	}
	var values []value
	var rows [][]string
	for _, k := range config.Keys() {
		v := value{Key: k.Name, Value: k.Value(e.Config), Source: e.Origin[k.Name]}
		values = append(values, v)
		rows = append(rows, []string{v.Key, phrase.OrDash(v.Value), v.Source})
	}

	if console.Format(c) == console.FormatJSON {
		err = a.WriteJSON(values)
	} else {
		err = a.WriteTable([]string{"KEY", "VALUE", "SOURCE"}, rows)
	}
	if err != nil {
		return err
	}
	return a.checkValues(&e)
}

// wrongConfig adds a heading to the errors of Validate.
func wrongConfig(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("the configuration is invalid:\n%w", err)
}
