package provision

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"path"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/node/kit/usertext"
	"tidal/pki"
)

// Port is the one of the package's tidal.socket.
const Port = "8433"

// host is a machine and the node that is to run on it.
type host struct {
	id    string
	names []string // for its certificate; others dial the first
	login string   // destination for ssh
	zone  string
	ssh   Runner

	found facts // set by inspect
}

func (h *host) address() string { return "https://" + net.JoinHostPort(h.names[0], Port) }

// String names the node and its machine, for messages.
func (h *host) String() string { return "node " + h.id + " (" + h.login + ")" }

// Hosts are the machines of new nodes.
type Hosts []*host

// HostArguments name machines as the command line does.
type HostArguments struct {
	Nodes  []string // ID=[USER@]HOST[,NAME…]
	Names  []string // for the certificates of all nodes
	Logins []string // ID=DESTINATION
	Zones  []string // ID=ZONE
}

// ParseHosts returns the machines, which are reached through ssh.
func ParseHosts(args HostArguments, ssh Runner) (Hosts, error) {
	all, err := parseHosts(args.Nodes, args.Names)
	if err != nil {
		return nil, err
	}
	if err = assign(all, "ssh", args.Logins, func(h *host, v string) { h.login = v }); err != nil {
		return nil, err
	}
	if err = assign(all, "zone", args.Zones, func(h *host, v string) { h.zone = v }); err != nil {
		return nil, err
	}
	for _, h := range all {
		h.ssh = ssh
		if err = h.validate(); err != nil {
			return nil, err
		}
	}
	return all, nil
}

func (all Hosts) nodes() []Node {
	nodes := make([]Node, len(all))
	for i, h := range all {
		nodes[i] = Node{h.id, h.address()}
	}
	return nodes
}

// validate returns an error unless a node accepts the host's id, address and zone.
func (h *host) validate() error {
	alone := h.nodeConfig("any", tlsFiles())
	alone.Cluster.Members = map[string]string{h.id: h.address()}
	return alone.Validate()
}

// parseHosts reads arguments of the form ID=[USER@]HOST[,NAME…]. Each host also gets the shared names.
func parseHosts(args, shared []string) ([]*host, error) {
	const hint = "name each node with its machine, as in a=node-a.example.com"
	if len(args) == 0 {
		return nil, fault.WithHint(fault.Usagef("no node is named"), hint)
	}

	var all []*host
	for _, arg := range args {
		id, list, _ := strings.Cut(arg, "=")
		if list == "" {
			return nil, fault.WithHint(fault.Usagef("%q is not of the form ID=HOST", arg), hint)
		}
		if err := api.CheckNode(id); err != nil {
			return nil, err
		}

		h, err := parseHost(id, slices.Concat(strings.Split(list, ","), shared))
		if err != nil {
			return nil, fmt.Errorf("node %s: %w", id, err)
		}

		for _, other := range all {
			if other.id == id {
				return nil, fault.Usagef("node %s is named twice", id)
			}
			if other.names[0] == h.names[0] {
				return nil, fault.WithHint(fault.Usagef("nodes %s and %s are both on %s", other.id, id, h.names[0]), "a machine runs one node; `tidal dev` runs several on this one")
			}
		}
		all = append(all, h)
	}
	return all, nil
}

func parseHost(id string, names []string) (*host, error) {
	at := strings.LastIndex(names[0], "@") + 1
	user := names[0][:at]
	names[0] = names[0][at:]
	if _, _, err := net.SplitHostPort(names[0]); err == nil {
		return nil, fault.WithHint(fault.Usagef("%q has a port, and nodes use %s", names[0], Port), "for another port of ssh, add --ssh "+id+"=ssh://HOST:PORT")
	}

	h := &host{id: id}
	for i, text := range names {
		name, err := pki.ParseName(text)
		switch {
		case err != nil:
			return nil, err
		case i == 0 && strings.HasPrefix(name.DNS, "*"):
			return nil, fault.Usagef("%q is a wildcard, which nobody can dial", text)
		case i == 0 && name.IP.Is6():
			return nil, fault.WithHint(fault.Usagef("%s is an IPv6 address, and the package's tidal.socket listens on IPv4", text), "set the node up by hand: see docs/reference/configuration.md")
		case !slices.Contains(h.names, name.String()):
			h.names = append(h.names, name.String())
		}
	}

	h.login = user + h.names[0]
	return h, nil
}

// assign applies the values of a flag of the form ID=VALUE.
func assign(all []*host, flag string, values []string, set func(*host, string)) error {
	for _, text := range values {
		id, value, _ := strings.Cut(text, "=")
		i := slices.IndexFunc(all, func(h *host) bool { return h.id == id })
		if i < 0 || value == "" {
			return fault.WithHint(fault.Usagef("--%s is %q", flag, text), "begin it with the id of a named node, as in --"+flag+" "+all[0].id+"=…")
		}
		set(all[i], value)
	}
	return nil
}

// The paths of the package, on a host.
const (
	configFolder = "/etc/tidal"
	configFile   = configFolder + "/tidal.toml"
	bundleFile   = configFolder + "/bundle.crt"
	certFile     = configFolder + "/tls.crt"
	keyFile      = configFolder + "/tls.key"
	dataFolder   = "/var/lib/tidal/data"
	tlsFolder    = "/var/lib/tidal/tls"
	nodeBinary   = "/var/lib/tidal/bin/tidal"
)

// facts are the state of a host.
type facts struct {
	release    api.Release   // of the package
	config     config.Config // zero if the file is missing or as the package has installed it
	configured bool          // there is such a file
	bundle     string        // PEM
	hasData    bool          // a node has run on the configured data directory
	running    bool          // the service is active or starting
	automatic  bool          // the host has an automatic certificate
}

// inUse reports whether the host has a node, whose files must not be replaced.
func (f *facts) inUse() bool { return f.hasData || f.running }

// isNode reports whether the host is configured with the node id, the cluster and the address that want has.
func (f *facts) isNode(want *config.Config) bool {
	have := &f.config
	return have.Node.ID == want.Node.ID && have.Cluster.Name == want.Cluster.Name && advertised(have) == advertised(want)
}

// isFounder reports whether the host is configured as the node in want, and with the same founding members.
func (f *facts) isFounder(want *config.Config) bool {
	return f.isNode(want) && maps.Equal(f.config.Cluster.Members, want.Cluster.Members)
}

func advertised(c *config.Config) string {
	return cmp.Or(c.Node.Advertise, c.Cluster.Members[c.Node.ID])
}

// inspectScript prints a host's facts, each after a line with "=== " and its name.
func inspectScript(data string) string {
	return `fact() { printf '\n=== %s\n' "$1"; }
if command -v tidal >/dev/null && id tidal >/dev/null 2>&1 && systemctl cat tidal.service >/dev/null 2>&1; then
	fact release; tidal version -o json
	case $(systemctl show --property=ActiveState --value tidal.service) in inactive | failed) ;; *) fact running ;; esac
	if [ -e ` + shelltext.Quote(data+"/db") + ` ]; then fact data; fi
	if [ -n "$(ls ` + tlsFolder + ` 2>/dev/null)" ]; then fact automatic; fi
	if [ -e ` + bundleFile + ` ]; then fact bundle; sed -n '/BEGIN CERTIFICATE/,/END CERTIFICATE/p' ` + bundleFile + `; fi
	if [ -e ` + configFile + ` ] && [ "$(tidal config example 2>/dev/null)" != "$(cat ` + configFile + `)" ]; then fact config; cat ` + configFile + `; fi # the example counts as no configuration
fi`
}

// inspect sets h.found. The first look reads the configuration. If that names another data directory than the usual
// one, a second look checks that directory for data.
func (h *host) inspect(ctx context.Context) error {
	for data := dataFolder; ; {
		output, err := h.run(ctx, "look at the machine", inspectScript(data))
		if err != nil {
			return err
		}
		if h.found, err = parseFacts(output); err != nil {
			return fault.WithCode(fault.Config, fmt.Errorf("%s: %w", h, err))
		}

		configured := h.found.config.Node.Data
		if configured != "" {
			configured = absolute(configured)
		}
		if configured == "" || configured == data {
			return nil
		}
		data = configured
	}
}

func parseFacts(output string) (f facts, _ error) {
	found := map[string]string{}
	for _, part := range strings.Split(output, "\n=== ")[1:] {
		name, text, _ := strings.Cut(part, "\n")
		found[name] = text
	}
	has := func(name string) bool { _, ok := found[name]; return ok }

	if !has("release") {
		return f, fault.WithHint(errors.New("the package is not installed: the command tidal, its user or its systemd unit is missing"),
			"install the package on every machine first: see docs/deploy/servers.md")
	}

	if err := json.Unmarshal([]byte(found["release"]), &f.release); err != nil {
		return f, fmt.Errorf("read the output of tidal version: %w", err)
	}
	if err := toml.Unmarshal(usertext.Decode([]byte(found["config"])), &f.config); err != nil {
		return f, fault.WithHint(fmt.Errorf("%s: %w", configFile, err), "correct or delete that file")
	}

	f.bundle = found["bundle"]
	f.hasData = has("data")
	f.running = has("running")
	f.automatic = has("automatic")
	f.configured = has("config")
	return f, nil
}

// refuseOccupied returns the error for a host that belongs to another node.
func (h *host) refuseOccupied() error {
	c := &h.found.config
	what := "a node has run on this machine"
	if c.Node.ID != "" {
		what = fmt.Sprintf("this machine has node %s of cluster %s at %s, with another configuration", c.Node.ID, c.Cluster.Name, advertised(c))
	}
	return h.refuseEarlier(what)
}

// refuseEarlier refuses a host for what an earlier node has left on it.
func (h *host) refuseEarlier(what string) error {
	data := cmp.Or(h.found.config.Node.Data, dataFolder)
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: %s", h, what)),
		"if that node is of no use, stop tidal.socket and tidal.service there, and delete "+data+" and "+tlsFolder)
}

// refuseRelease returns an error unless the host's package works with this release, and supports a feature level.
func (h *host) refuseRelease(level uint64) error {
	if version := h.found.release.Version; api.IsTooOld(version) {
		err := fmt.Errorf("%s: its package is release %s, and this release works only with nodes of %s or later", h, version, api.OldestRelease())
		return fault.WithHint(fault.WithCode(fault.Refused, err), "install the package of this release there")
	}
	if r := h.found.release; !r.Levels.Speaks(level) {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("%s: its package is release %s, which does not support feature level %d", h, r.Version, level)),
			"install the package of this release there")
	}
	return nil
}

// absolute resolves a path in the package's configuration file.
func absolute(file string) string {
	if path.IsAbs(file) {
		return file
	}
	return path.Join(configFolder, file)
}
