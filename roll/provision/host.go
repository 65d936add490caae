package provision

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/kit/fault"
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
