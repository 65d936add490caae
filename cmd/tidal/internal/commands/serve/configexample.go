package serve

import (
	"io"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
)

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
