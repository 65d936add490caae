package provision

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/pki"
)

// port is the one of the package's tidal.socket.
const port = "8433"

// host is a machine and the node that is to run on it.
type host struct {
	id    string
	names []string // for its certificate; others dial the first
	login string   // destination for ssh
	zone  string

	found facts // set by inspect
}

func (h *host) address() string { return "https://" + net.JoinHostPort(h.names[0], port) }

// String names the node and its machine, for messages.
func (h *host) String() string { return "node " + h.id + " (" + h.login + ")" }

// hostFlags returns the flags that parseHosts reads.
func hostFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringSliceFlag{Name: "ssh", Usage: "log in to a node's machine by another name, `ID=DESTINATION` (may be repeated)", DefaultText: "its HOST"},
		&cli.StringSliceFlag{Name: "zone", Usage: "a node's failure domain, `ID=ZONE` (may be repeated)"},
		&cli.StringSliceFlag{Name: "name", Usage: "another `NAME` for every node's certificate, such as a load balancer's (may be repeated)"},
	}
}

// hostsOf returns the hosts of a command line.
func hostsOf(c *cli.Context, args []string) ([]*host, error) {
	all, err := parseHosts(args, c.StringSlice("name"))
	if err == nil {
		err = assign(all, "ssh", c.StringSlice("ssh"), func(h *host, v string) { h.login = v })
	}
	if err == nil {
		err = assign(all, "zone", c.StringSlice("zone"), func(h *host, v string) { h.zone = v })
	}
	for i := 0; err == nil && i < len(all); i++ {
		err = all[i].validate()
	}
	if err == nil {
		return all, nil
	}
	err = shell.Usagef("%s: %w", strings.TrimPrefix(c.Command.HelpName, "tidal "), err)
	return nil, shell.WithHint(err, cmp.Or(shell.HintOf(err), "usage: "+c.Command.UsageText))
}

// validate returns an error unless a node accepts the host's id, address and zone.
func (h *host) validate() error {
	alone := h.nodeConfig("any", tlsFiles())
	alone.Cluster.Members = map[string]string{h.id: h.address()}
	return alone.Validate()
}

// dirOf returns the value of --dir, which need not exist yet.
func dirOf(c *cli.Context) (string, error) {
	dir := c.String("dir")
	info, err := os.Stat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return dir, nil
	case err == nil && !info.IsDir():
		err = errors.New(dir + " is not a directory")
	}
	return dir, shell.WithCode(shell.ExitConfig, err)
}

// parseHosts reads arguments of the form ID=[USER@]HOST[,NAME…]. Each host also gets the shared names.
func parseHosts(args, shared []string) ([]*host, error) {
	const hint = "name each node with its machine, as in a=node-a.example.com"
	if len(args) == 0 {
		return nil, shell.WithHint(shell.Usagef("no node is named"), hint)
	}
	var all []*host
	for _, arg := range args {
		id, list, _ := strings.Cut(arg, "=")
		if list == "" {
			return nil, shell.WithHint(shell.Usagef("%q is not of the form ID=HOST", arg), hint)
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
				return nil, shell.Usagef("node %s is named twice", id)
			}
			if other.names[0] == h.names[0] {
				return nil, shell.WithHint(shell.Usagef("nodes %s and %s are both on %s", other.id, id, h.names[0]), "a machine runs one node; `tidal dev` runs several on this one")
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
		return nil, shell.WithHint(shell.Usagef("%q has a port, and nodes use %s", names[0], port), "for another port of ssh, add --ssh "+id+"=ssh://HOST:PORT")
	}
	h := &host{id: id}
	for i, text := range names {
		name, err := pki.ParseName(text)
		switch {
		case err != nil:
			return nil, err
		case i == 0 && strings.HasPrefix(name.DNS, "*"):
			return nil, shell.Usagef("%q is a wildcard, which nobody can dial", text)
		case i == 0 && name.IP.Is6():
			return nil, shell.WithHint(shell.Usagef("%s is an IPv6 address, and the package's tidal.socket listens on IPv4", text), "set the node up by hand: see docs/install-server.md")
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
			return shell.WithHint(shell.Usagef("--%s is %q", flag, text), "begin it with the id of a named node, as in --"+flag+" "+all[0].id+"=…")
		}
		set(all[i], value)
	}
	return nil
}
