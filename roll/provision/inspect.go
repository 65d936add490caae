package provision

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"path"
	"strings"

	"github.com/pelletier/go-toml/v2"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/node/kit/usertext"
)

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

// isNode reports whether the host's configuration is for the node in another.
func (f *facts) isNode(want *config.Config) bool {
	have := &f.config
	return have.Node.ID == want.Node.ID && have.Cluster.Name == want.Cluster.Name && advertised(have) == advertised(want)
}

// isFounder reports whether the host's configuration is for the node in another, with the same founders.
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

// inspect finds the host's facts.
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
