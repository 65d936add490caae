package profile

import (
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/roll"
	"tidal/roll/systems"
)

// These flags are also looked up by name, to learn whether they were given.
const (
	flagKubeContext = "kube-context"
	flagNamespace   = "namespace"
)

// Flags holds the values of the flags that describe a recipe.
type Flags struct {
	// Profile is the value of --profile, or "" if that flag is missing.
	Profile string

	nodes       cli.StringSlice
	values      cli.StringSlice
	unit        string
	statefulSet string
	namespace   string
	kubeContext string
	command     string
	sharesHosts cli.StringSlice
	ca          string
	cert        string
	key         string
	secrets     cli.StringSlice
}

// Definitions returns the flags for a command. They store their values in f.
func (f *Flags) Definitions() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:        "profile",
			Destination: &f.Profile,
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
			Destination: &f.unit,
			Usage:       "restart this systemd `UNIT` over ssh; it may have {node} and {port}",
			DefaultText: "as in Debian",
		},
		&cli.StringFlag{
			Name:        "statefulset",
			Destination: &f.statefulSet,
			Usage:       "restart by deleting the pods of StatefulSet `S`; the nodes' ids are the pods' names",
		},
		&cli.StringFlag{
			Name:        flagNamespace,
			Destination: &f.namespace,
			Usage:       "the StatefulSet's namespace `NS`",
			Value:       "default",
		},
		&cli.StringFlag{
			Name:        flagKubeContext,
			Destination: &f.kubeContext,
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
			Destination: &f.ca,
			Usage:       "connect with TLS, and trust the authorities in `FILE`",
		},
		&cli.StringFlag{Name: "cert", Destination: &f.cert, Usage: "`FILE` of the client certificate"},
		&cli.StringFlag{Name: "key", Destination: &f.key, Usage: "`FILE` of the client's private key"},
		&cli.StringSliceFlag{
			Name:        "secret",
			Destination: &f.secrets,
			Usage:       "`NAME` of an environment variable with a password (may be repeated)",
		},
	}
}

// clusterWith returns the cluster that the flags describe. It has some nodes besides those of --node.
func (f *Flags) clusterWith(c *cli.Context, name string, nodes []Node) (Cluster, error) {
	if err := f.checkCombination(c); err != nil {
		return Cluster{}, err
	}

	cluster := Cluster{
		Profile:     f.Profile,
		Name:        name,
		Nodes:       nodes,
		Secrets:     f.secrets.Value(),
		Values:      map[string]string{},
		CA:          f.ca,
		Cert:        f.cert,
		Key:         f.key,
		Unit:        f.unit,
		StatefulSet: f.statefulSet,
		Namespace:   f.namespace,
		KubeContext: f.kubeContext,
		Command:     f.shellCommand(),
		SharesHosts: f.sharesHosts.Value(),
	}
	if f.command == roll.PresetPatch || f.command == roll.PresetReboot {
		cluster.Preset = f.command
	}

	for _, text := range f.nodes.Value() {
		node, err := parseNode(text)
		if err != nil {
			return Cluster{}, err
		}
		cluster.Nodes = append(cluster.Nodes, node)
	}

	for _, text := range f.values.Value() {
		if err := applySetFlag(&cluster, text); err != nil {
			return Cluster{}, err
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
			return Cluster{}, err
		}
		*path = absolute
	}
	return cluster, nil
}

// applySetFlag applies a value of --set, which is KEY=VALUE or NODE.KEY=VALUE.
func applySetFlag(c *Cluster, text string) error {
	name, value, hasValue := strings.Cut(text, "=")
	if !hasValue {
		return fmt.Errorf("--set is %q: want KEY=VALUE", text)
	}

	id, key, hasDot := strings.Cut(name, ".")
	at := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == id })
	if !hasDot || at < 0 || !slices.Contains(ValueKeys(c.Profile), key) {
		c.Values[name] = value
		return nil
	}

	node := &c.Nodes[at]
	switch {
	case key == "port":
		node.Port = value
	case node.Values == nil:
		node.Values = map[string]string{key: value}
	default:
		node.Values[key] = value
	}

	return nil
}

// shellCommand returns the value of --command, or "" if that names a preset. With a preset, the
// recipe restarts its nodes with systemd.
func (f *Flags) shellCommand() string {
	switch f.command {
	case roll.PresetPatch, roll.PresetReboot, roll.PresetSystemd:
		return ""
	}
	return f.command
}

// checkCombination refuses flags that exclude each other, or that need another flag.
func (f *Flags) checkCombination(c *cli.Context) error {
	unitConflicts := f.unit != "" && (f.statefulSet != "" || f.shellCommand() != "")
	statefulSetConflicts := f.statefulSet != "" && f.command != ""
	hasKubernetesFlag := c.IsSet(flagNamespace) || c.IsSet(flagKubeContext)

	switch {
	case f.command == roll.PresetFly:
		return errors.New("the preset fly-machines is only for tidal clusters")
	case f.Profile == "":
		return fmt.Errorf("--profile is missing: want %s", strings.Join(systems.Names(), ", "))
	case unitConflicts || statefulSetConflicts:
		return errors.New("--unit, --statefulset and --command exclude each other")
	case f.statefulSet == "" && hasKubernetesFlag:
		return errors.New("--namespace and --kube-context go with --statefulset")
	}
	return nil
}

// parseNode reads a value of --node.
func parseNode(text string) (Node, error) {
	id, address, hasAddress := strings.Cut(text, "=")
	if !hasAddress {
		return Node{}, fmt.Errorf("--node is %q: want ID=HOST or ID=HOST:PORT", text)
	}

	// In a URL such as https://host, the text after the colon is no port.
	host, port, err := net.SplitHostPort(address)
	hasPort := err == nil && port != "" && !strings.HasPrefix(port, "/")
	if hasPort {
		return Node{ID: id, Host: host, Port: port}, nil
	}
	// An IPv6 address needs no brackets without a port, but may have them.
	if strings.HasPrefix(address, "[") && strings.HasSuffix(address, "]") {
		address = strings.Trim(address, "[]")
	}
	return Node{ID: id, Host: address}, nil
}
