package roll

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/roll/profile"
	"tidal/cmd/tidal/internal/shell"
	"tidal/roll"
	"tidal/roll/generic"
)

// These flags of `tidal roll init` are also looked up by name, to learn whether they were given.
const (
	flagKubeContext = "kube-context"
	flagNamespace   = "namespace"
)

// initFlags holds the values of the flags of `tidal roll init`.
type initFlags struct {
	profile      string
	nodes        cli.StringSlice
	cluster      string
	values       cli.StringSlice
	unit         string
	statefulSet  string
	namespace    string
	kubeContext  string
	command      string
	sharesHosts  cli.StringSlice
	appendToFile bool
	ca           string
	cert         string
	key          string
	secrets      cli.StringSlice
}

func (a *app) initCommand() *cli.Command {
	flags := &initFlags{}
	return &cli.Command{
		Name:      "init",
		Usage:     "print an operator's file to watch and roll etcd, NATS, Valkey or Patroni",
		UsageText: "tidal roll init --profile etcd --node a=HOST --node b=HOST --node c=HOST [--unit NAME | --statefulset NAME | --command COMMAND]",
		Description: "The file has comments and a canary, and is yours to edit. By default it restarts a node with systemd over ssh.\n" +
			"This command contacts no node, and writes no file.",
		Flags: []cli.Flag{
			&cli.StringFlag{
				Name:        "profile",
				Destination: &flags.profile,
				Usage:       "the `SYSTEM`: " + strings.Join(profile.Names(), ", "),
			},
			&cli.StringSliceFlag{
				Name:        "node",
				Destination: &flags.nodes,
				Usage:       "a node, `ID=HOST[:PORT]` (may be repeated)",
			},
			&cli.StringFlag{
				Name:        "cluster",
				Destination: &flags.cluster,
				Usage:       "`NAME` of the cluster in the file",
				DefaultText: "the profile",
			},
			&cli.StringSliceFlag{
				Name:        "set",
				Destination: &flags.values,
				Usage:       "change a value of the profile, `KEY=VALUE`, such as port=7000 (may be repeated)",
			},
			&cli.StringFlag{
				Name:        "unit",
				Destination: &flags.unit,
				Usage:       "restart this systemd `UNIT` over ssh; it may have {node}",
				DefaultText: "as in Debian",
			},
			&cli.StringFlag{
				Name:        "statefulset",
				Destination: &flags.statefulSet,
				Usage:       "restart by deleting the pods of StatefulSet `S`; the nodes' ids are the pods' names",
			},
			&cli.StringFlag{
				Name:        flagNamespace,
				Destination: &flags.namespace,
				Usage:       "the StatefulSet's namespace `NS`",
				Value:       "default",
			},
			&cli.StringFlag{
				Name:        flagKubeContext,
				Destination: &flags.kubeContext,
				Usage:       "`NAME` of the StatefulSet's kubectl context",
				DefaultText: "the current one",
			},
			&cli.StringFlag{
				Name:        "command",
				Destination: &flags.command,
				Usage:       "restart with this shell `COMMAND`, with {node}, {host} and {port}; or make patch-ssh or reboot-ssh the default",
			},
			&cli.StringSliceFlag{
				Name:        "shares-hosts",
				Destination: &flags.sharesHosts,
				Usage:       "`NAME` of another cluster on the same machines, which reboots must respect (may be repeated)",
			},
			&cli.BoolFlag{
				Name:        "append",
				Destination: &flags.appendToFile,
				Usage:       "print only the cluster, to be added to an existing file with >>",
			},
			&cli.StringFlag{
				Name:        "ca",
				Destination: &flags.ca,
				Usage:       "connect with TLS, and trust the authorities in `FILE`",
			},
			&cli.StringFlag{Name: "cert", Destination: &flags.cert, Usage: "`FILE` of the client certificate"},
			&cli.StringFlag{Name: "key", Destination: &flags.key, Usage: "`FILE` of the client's private key"},
			&cli.StringSliceFlag{
				Name:        "secret",
				Destination: &flags.secrets,
				Usage:       "`NAME` of an environment variable with a password (may be repeated)",
			},
		},
		Action: func(c *cli.Context) error { return a.printProfile(c, flags) },
	}
}

func (a *app) printProfile(c *cli.Context, flags *initFlags) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	text, err := renderProfile(c, flags)
	if err != nil {
		return shell.WithHint(shell.Usagef("%s: %v", c.Command.HelpName, err), "`tidal roll init --help` has examples")
	}
	_, err = io.WriteString(a.Stdout, text)
	return err
}

// renderProfile returns the operator's file that the flags describe. It fails if a roll would not
// accept that file.
func renderProfile(c *cli.Context, flags *initFlags) (string, error) {
	described, err := profileCluster(c, flags)
	if err != nil {
		return "", err
	}
	text, err := profile.Render(described)
	if err != nil {
		return "", err
	}
	file, err := shell.ParseContexts([]byte(text))
	if err != nil {
		return "", err
	}
	settings := file.Clusters[described.Name].Settings
	if _, err = generic.Read(described.Name, &settings); err != nil {
		return "", errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}
	if flags.appendToFile {
		const heading = "\n[clusters."
		_, cluster, _ := strings.Cut(text, heading)
		return heading + cluster, nil
	}
	return text, nil
}

// profileCluster reads the flags of `tidal roll init`.
func profileCluster(c *cli.Context, flags *initFlags) (profile.Cluster, error) {
	out := profile.Cluster{
		Profile:     flags.profile,
		Name:        cmp.Or(flags.cluster, flags.profile),
		Secrets:     flags.secrets.Value(),
		Values:      map[string]string{},
		Unit:        flags.unit,
		Command:     flags.command,
		StatefulSet: flags.statefulSet,
		Namespace:   flags.namespace,
		KubeContext: flags.kubeContext,
	}
	out.SharesHosts = flags.sharesHosts.Value()
	switch out.Command {
	case roll.PresetPatch, roll.PresetReboot:
		out.Preset = out.Command
		out.Command = ""
	case roll.PresetSystemd:
		// A recipe restarts its nodes with systemd by default, so this preset needs no command.
		out.Command = ""
	case roll.PresetFly:
		return out, errors.New("the preset fly-machines is only for tidal clusters")
	}
	unitConflicts := out.Unit != "" && (out.StatefulSet != "" || out.Command != "")
	statefulSetConflicts := out.StatefulSet != "" && flags.command != ""
	switch {
	case out.Profile == "":
		return out, fmt.Errorf("--profile is missing: want %s", strings.Join(profile.Names(), ", "))
	case unitConflicts || statefulSetConflicts:
		return out, errors.New("--unit, --statefulset and --command exclude each other")
	case out.StatefulSet == "" && (c.IsSet(flagNamespace) || c.IsSet(flagKubeContext)):
		return out, errors.New("--namespace and --kube-context go with --statefulset")
	}
	for _, text := range flags.nodes.Value() {
		n := profile.Node{}
		var ok bool
		n.ID, n.Host, ok = strings.Cut(text, "=")
		if !ok {
			return out, fmt.Errorf("--node is %q: want ID=HOST or ID=HOST:PORT", text)
		}
		if host, port, err := net.SplitHostPort(n.Host); err == nil && port != "" && !strings.HasPrefix(port, "/") {
			n.Host = host
			n.Port = port
		}
		out.Nodes = append(out.Nodes, n)
	}
	for _, text := range flags.values.Value() {
		key, value, ok := strings.Cut(text, "=")
		if !ok {
			return out, fmt.Errorf("--set is %q: want KEY=VALUE", text)
		}
		out.Values[key] = value
	}
	out.CA = flags.ca
	out.Cert = flags.cert
	out.Key = flags.key
	// Make the paths absolute, because the meaning of a relative path would depend on where the
	// user saves the file.
	for _, path := range []*string{&out.CA, &out.Cert, &out.Key} {
		if *path == "" {
			continue
		}
		var err error
		if *path, err = filepath.Abs(*path); err != nil {
			return out, err
		}
	}
	return out, nil
}
