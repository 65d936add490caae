package serve

import (
	"fmt"
	"io"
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

// nodeExample is a complete node configuration. A test checks that it has every key.
const nodeExample = `# A node of tidal: tidal serve --config tidal.toml
# Values in comments are the defaults. Paths are relative to this file.

[node]
id        = "a"                               # for ever: letters a to z, digits, dashes
data      = "/var/lib/tidal/data"             # of this node alone
listen    = "0.0.0.0:8433"                    # clients, other nodes, health and metrics
# advertise = "https://node-a.example.com:8433" # URL for the others; else the node's entry in cluster.members
# zone      = ""                              # failure domain, such as a rack or a data center
# drain_delay = "5s"                          # between /health turning 503 for a stop and the port closing

[disk]
# ballast = "auto"                            # a file that holds space for when no other is left: 1 %, at most 1GiB
# reserve = "auto"                            # free space below which the node takes no more rows: 5 %, from 64MiB to 2GiB
# cache = "192MiB"                            # memory for the blocks of the database

[cluster]
name = "prod"                                 # as in the certificates
# join = ["https://node-a.example.com:8433"]  # instead of members, for a node that joins a running cluster

[cluster.members]                             # the founding nodes, one to five, the same on all of them
a = "https://node-a.example.com:8433"
b = "https://node-b.example.com:8433"
c = "https://node-c.example.com:8433"

[tls]                                         # tidal certs gen makes these files
ca   = "bundle.crt"
cert = "tls.crt"
key  = "tls.key"
# dir = "/var/lib/tidal/tls"                  # for automatic certificates; beside the data by default

# [metrics]                                   # off by default
# listen = "0.0.0.0:9433"                     # /metrics over HTTP, without a client certificate

# [etcd]
# progress_interval = "5s"                    # of an idle watch that asks for progress

# [log]
# slow_request = "500ms"                      # a longer row request is logged, with where it waited
`

// operatorExample is an operator's file.
const operatorExample = `# The clusters that the commands of tidal talk to: ~/.config/tidal/config.toml, or TIDAL_CONFIG
# Paths are relative to this file.

version = 1
current = "prod"                              # unless --cluster or TIDAL_CLUSTER names another

[clusters.prod]
endpoints = ["https://node-a.example.com:8433", "https://node-b.example.com:8433"]
ca   = "prod/bundle.crt"
cert = "prod/tls.crt"
key  = "prod/tls.key"
# kube_context = "prod"                       # reach pods and Services through kubectl port-forward

[clusters.prod.roll]                          # defaults of tidal roll; the keys are its flags
settle = "10s"

[clusters.web]                                # a cluster of another program, for roll, status, check, wait and top
kind = "generic"
ready = "http://{host}:8080/healthz"          # succeeds when the node may get traffic
incarnation = ["ssh", "{host}", "systemctl show -p InvocationID web"] # differs from run to run
restart = ["ssh", "{host}", "sudo systemctl restart web"]

[clusters.web.canary]                         # runs throughout a roll; a failure counts as a refused request
command = ["curl", "-fsS", "https://web.example.com/"]

[clusters.web.nodes]
w1 = { host = "w1.example.com" }
w2 = { host = "w2.example.com" }
w3 = { host = "w3.example.com" }
`

func (a *app) configExampleCommand() *cli.Command {
	var flags struct{ operator bool }
	return &cli.Command{
		Name:      "example",
		Usage:     "print a whole configuration file, with comments",
		UsageText: "tidal config example [--operator]",
		Flags: []cli.Flag{&cli.BoolFlag{
			Name:        "operator",
			Destination: &flags.operator,
			Usage:       "print the operator's file of contexts instead of a node's file",
		}},
		Action: func(c *cli.Context) error {
			if _, err := console.Args(c); err != nil {
				return err
			}
			text := nodeExample
			if flags.operator {
				text = operatorExample
			}
			_, err := io.WriteString(a.Stdout, text)
			return err
		},
	}
}
