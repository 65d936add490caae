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

func (a *app) initCommand() *cli.Command {
	return &cli.Command{
		Name:      "init",
		Usage:     "print an operator's file to watch and roll etcd, NATS, Valkey or Patroni",
		UsageText: "tidal roll init --profile etcd --node a=HOST --node b=HOST --node c=HOST [--unit NAME | --statefulset NAME | --command COMMAND]",
		Description: "The file has comments and a canary, and is yours to edit. By default it restarts a node with systemd over ssh.\n" +
			"This command contacts no node, and writes no file.",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "profile", Usage: "the `SYSTEM`: " + strings.Join(profile.Names(), ", ")},
			&cli.StringSliceFlag{Name: "node", Usage: "a node, `ID=HOST[:PORT]` (may be repeated)"},
			&cli.StringFlag{Name: "cluster", Usage: "`NAME` of the cluster in the file", DefaultText: "the profile"},
			&cli.StringSliceFlag{Name: "set", Usage: "change a value of the profile, `KEY=VALUE`, such as port=7000 (may be repeated)"},
			&cli.StringFlag{
				Name:        "unit",
				Usage:       "restart this systemd `UNIT` over ssh; it may have {node}",
				DefaultText: "as in Debian",
			},
			&cli.StringFlag{Name: "statefulset", Usage: "restart by deleting the pods of StatefulSet `S`; the nodes' ids are the pods' names"},
			&cli.StringFlag{Name: "namespace", Usage: "the StatefulSet's namespace `NS`", Value: "default"},
			&cli.StringFlag{
				Name:        "kube-context",
				Usage:       "`NAME` of the StatefulSet's kubectl context",
				DefaultText: "the current one",
			},
			&cli.StringFlag{Name: "command", Usage: "restart with this shell `COMMAND`, with {node}, {host} and {port}; or make patch-ssh or reboot-ssh the default"},
			&cli.StringSliceFlag{Name: "shares-hosts", Usage: "`NAME` of another cluster on the same machines, which reboots must respect (may be repeated)"},
			&cli.BoolFlag{Name: "append", Usage: "print only the cluster, to be added to an existing file with >>"},
			&cli.StringFlag{Name: "ca", Usage: "connect with TLS, and trust the authorities in `FILE`"},
			&cli.StringFlag{Name: "cert", Usage: "`FILE` of the client certificate"},
			&cli.StringFlag{Name: "key", Usage: "`FILE` of the client's private key"},
			&cli.StringSliceFlag{Name: "secret", Usage: "`NAME` of an environment variable with a password (may be repeated)"},
		},
		Action: a.printProfile,
	}
}

func (a *app) printProfile(c *cli.Context) error {
	if _, err := shell.Args(c); err != nil {
		return err
	}
	text, err := renderProfile(c)
	if err != nil {
		return shell.WithHint(shell.Usagef("%s: %v", c.Command.HelpName, err), "`tidal roll init --help` has examples")
	}
	_, err = io.WriteString(a.Stdout, text)
	return err
}

// renderProfile returns the operator's file that the flags describe. It fails if a roll would not
// accept that file.
func renderProfile(c *cli.Context) (string, error) {
	described, err := profileCluster(c)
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
	if c.Bool("append") {
		const heading = "\n[clusters."
		_, cluster, _ := strings.Cut(text, heading)
		return heading + cluster, nil
	}
	return text, nil
}

// profileCluster reads the flags of `tidal roll init`.
func profileCluster(c *cli.Context) (profile.Cluster, error) {
	out := profile.Cluster{
		Profile:     c.String("profile"),
		Name:        cmp.Or(c.String("cluster"), c.String("profile")),
		Secrets:     c.StringSlice("secret"),
		Values:      map[string]string{},
		Unit:        c.String("unit"),
		Command:     c.String("command"),
		StatefulSet: c.String("statefulset"),
		Namespace:   c.String("namespace"),
		KubeContext: c.String("kube-context"),
	}
	out.SharesHosts = c.StringSlice("shares-hosts")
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
	switch {
	case out.Profile == "":
		return out, fmt.Errorf("--profile is missing: want %s", strings.Join(profile.Names(), ", "))
	case out.Unit != "" && out.StatefulSet+out.Command != "", out.StatefulSet != "" && c.String("command") != "":
		return out, errors.New("--unit, --statefulset and --command exclude each other")
	case out.StatefulSet == "" && (c.IsSet("namespace") || c.IsSet("kube-context")):
		return out, errors.New("--namespace and --kube-context go with --statefulset")
	}
	for _, text := range c.StringSlice("node") {
		n := profile.Node{}
		var ok bool
		n.ID, n.Host, ok = strings.Cut(text, "=")
		if !ok {
			return out, fmt.Errorf("--node is %q: want ID=HOST or ID=HOST:PORT", text)
		}
		if host, port, err := net.SplitHostPort(n.Host); err == nil && port != "" && !strings.HasPrefix(port, "/") {
			n.Host, n.Port = host, port
		}
		out.Nodes = append(out.Nodes, n)
	}
	for _, text := range c.StringSlice("set") {
		key, value, ok := strings.Cut(text, "=")
		if !ok {
			return out, fmt.Errorf("--set is %q: want KEY=VALUE", text)
		}
		out.Values[key] = value
	}
	// Make the paths absolute, because the meaning of a relative path would depend on where the
	// user saves the file.
	for flag, to := range map[string]*string{"ca": &out.CA, "cert": &out.Cert, "key": &out.Key} {
		if path := c.String(flag); path != "" {
			var err error
			if *to, err = filepath.Abs(path); err != nil {
				return out, err
			}
		}
	}
	return out, nil
}
