package profile

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"text/template"

	"tidal/node/config"
	"tidal/roll/checks"
	"tidal/roll/contexts"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
	"tidal/roll/recipe"
	"tidal/roll/remote"
)

//go:embed *.tmpl
var templates embed.FS

// defaults are the settings of a profile besides its template.
type defaults struct {
	unit string
	// peerPort is the usual port between members, if that can have a certificate of its own.
	peerPort string

	// values are in every recipe of the profile.
	values map[string]string
	// optionalValues are in a recipe only if the user sets them. The built-in rules have their defaults.
	optionalValues []string
}

// profiles has the defaults for each of systems.Names.
func profiles() map[string]defaults {
	return map[string]defaults{
		systems.Etcd: {
			unit:           "etcd",
			peerPort:       systems.EtcdPeerPort,
			values:         map[string]string{"port": systems.EtcdClientPort},
			optionalValues: []string{valueScheme, "http_port", "http_scheme", valuePeerPort, systems.ValueClientAddress},
		},
		systems.NATS: {
			unit:     "nats-server",
			peerPort: systems.NATSRoutePort,
			values: map[string]string{
				"port":           systems.NATSClientPort,
				"monitor_port":   systems.NATSMonitorPort,
				"monitor_scheme": "http",
			},
			optionalValues: []string{valueHandshakeFirst, "canary_stream", "canary_subject", valuePeerPort, systems.ValueClientAddress, systems.ValueClientCreds},
		},
		systems.Valkey: {
			unit:           "valkey-server",
			values:         map[string]string{"port": systems.ValkeyClientPort},
			optionalValues: []string{"user", "verify_address", "verify_host"},
		},
		systems.Patroni: {
			unit: "patroni",
			values: map[string]string{
				"port":        systems.PatroniAPIPort,
				"pg_port":     systems.PostgresPort,
				"pg_user":     "postgres",
				"pg_database": "postgres",
			},
			optionalValues: []string{
				valueScheme, valueSSLMode, valueCatchUpLimit, valuePgBouncerPort, valuePgBouncerUnit, "switchover_accepts", "local_settings",
				systems.ValueClientAddress, "client_database", "client_sslmode", systems.ValuePoolers, "hold_limit", "hold_drain_limit",
			},
		},
	}
}

// These values have checks of their own, or decide where a node serves a certificate.
const (
	valueScheme         = "scheme"
	valueHandshakeFirst = "handshake_first"
	valueSSLMode        = "pg_sslmode"
	valueCatchUpLimit   = "catch_up_limit"
	valuePeerPort       = "peer_port"
	valuePgBouncerPort  = "pgbouncer_port"
	valuePgBouncerUnit  = "pgbouncer_unit"
)

// valueCheckMemberPorts is an optional value of every profile.
const valueCheckMemberPorts = "check_member_ports"

// CheckName fails if no profile has the given name.
func CheckName(name string) error {
	if _, exists := profiles()[name]; !exists {
		return fmt.Errorf("there is no profile %q: want %s", name, strings.Join(systems.Names(), ", "))
	}
	return nil
}

// ValueKeys returns the keys of the values that a profile reads. It returns nil for an unknown profile.
func ValueKeys(name string) []string {
	d, exists := profiles()[name]
	if !exists {
		return nil
	}

	ofAllProfiles := []string{systems.ValueClientUser, systems.ValueClientCert, systems.ValueClientKey, valueCheckMemberPorts, system.ValueHandoverLimit}
	return slices.Concat(slices.Sorted(maps.Keys(d.values)), d.optionalValues, ofAllProfiles)
}

// Node is a node of the cluster.
type Node struct {
	ID, Host string
	Port     string // empty if the node uses the cluster's port
	// Values override those of the cluster, such as monitor_port for nodes that share a host.
	Values map[string]string
}

// Cluster is a user's description of a cluster. It is restarted by Command, by deleting the pods of
// StatefulSet, or else by systemd over ssh.
type Cluster struct {
	Profile string
	Name    string
	Nodes   []Node
	Values  map[string]string // overrides for the profile's default values
	Secrets []string          // names of environment variables

	CA, Cert, Key string // paths

	Unit                                string // the systemd unit, or empty for the profile's default
	StatefulSet, Namespace, KubeContext string
	Command                             string // a shell command that restarts a node

	Preset      string   // the default command of a roll: patch-ssh, reboot-ssh or empty
	SharesHosts []string // the other clusters on the same machines
}

// ParseNode reads a value of --node.
func ParseNode(text string) (Node, error) {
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

// ApplySetting applies a value of --set, which is KEY=VALUE or NODE.KEY=VALUE.
func ApplySetting(c *Cluster, text string) error {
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

// Render returns the operator's file for a cluster.
func Render(c Cluster) (string, error) {
	if err := CheckName(c.Profile); err != nil {
		return "", err
	}

	d := profiles()[c.Profile]
	if c.Command == "" && c.StatefulSet == "" {
		c.Unit = cmp.Or(c.Unit, d.unit)
	}
	files, err := takeFileSettings(&c, d)
	if err != nil {
		return "", err
	}

	c.Values = c.allValues(d, &files)
	if err = cmp.Or(c.check(d), c.checkFurtherPorts(&files)); err != nil {
		return "", err
	}

	const layout = "recipe.tmpl"
	t, err := template.New("").Delims("<%", "%>").Option("missingkey=error").
		Funcs(template.FuncMap{
			"quote":         config.Quote,
			"quoteAll":      quoteAll,
			"quoteList":     quoteList,
			"tlsAddresses":  c.tlsAddresses,
			"sshOptions":    func() string { return remote.Unattended },
			"files":         func() fileSettings { return files },
			"peerAddresses": c.peerAddresses,
		}).
		ParseFS(templates, layout, c.Profile+".tmpl")
	if err != nil {
		return "", err
	}

	var out strings.Builder
	err = t.ExecuteTemplate(&out, layout, c)
	return out.String(), err
}

// allValues returns the values of the recipe: those of the profile, overridden by those of the user.
func (c Cluster) allValues(d defaults, files *fileSettings) map[string]string {
	values := maps.Clone(d.values)
	if slices.Contains(d.optionalValues, valueScheme) && c.CA != "" {
		values[valueScheme] = "https"
	}
	if files.PeerCert != "" {
		values[valuePeerPort] = d.peerPort
	}
	if c.Values[valuePgBouncerPort] != "" && c.Unit != "" {
		values[valuePgBouncerUnit] = "pgbouncer"
	}
	maps.Copy(values, c.Values)
	return values
}

// tlsAddresses returns the addresses at which a node serves a certificate.
func (c Cluster) tlsAddresses() []string {
	if c.Profile == systems.NATS && c.Values[valueHandshakeFirst] != "true" {
		return []string{"nats://{host}:{port}"}
	}

	var addresses []string
	if c.Values[valueScheme] != "http" {
		addresses = append(addresses, "{host}:{port}")
	}
	if c.Profile == systems.Patroni && c.Values[valueSSLMode] != "disable" {
		addresses = append(addresses, "postgres://{host}:{pg_port}")
	}
	if c.Values[valuePgBouncerPort] != "" {
		addresses = append(addresses, "postgres://{host}:{pgbouncer_port}")
	}
	return addresses
}

// peerAddresses returns the addresses at which tidal can see a node's certificate for its peers.
func (c Cluster) peerAddresses() []string {
	if c.Values[valueCheckMemberPorts] == "false" {
		return nil
	}
	return []string{"{host}:{peer_port}"}
}

// quoteAll returns texts as the content of a TOML array.
func quoteAll(texts []string) string {
	var quoted []string
	for _, text := range texts {
		quoted = append(quoted, config.Quote(text))
	}
	return strings.Join(quoted, ", ")
}

// Recipe is a valid recipe for one cluster.
type Recipe struct {
	// Sections is the part of an operator's file that describes the cluster. It begins with [clusters.NAME].
	Sections string
	// Context is the content of Sections.
	Context contexts.ClusterContext
	// WhyNoRoll is set if the recipe serves only for looking, and says how to mend that.
	WhyNoRoll string
}

// RecipeOf renders a cluster, and reads the result as a roll would.
func RecipeOf(cluster Cluster) (Recipe, error) {
	text, err := Render(cluster)
	if err != nil {
		return Recipe{}, err
	}

	file, err := contexts.ParseContexts([]byte(text))
	if err != nil {
		return Recipe{}, err
	}
	context := file.Clusters[cluster.Name]
	conf, err := recipe.Read(cluster.Name, &context.Settings)
	if err != nil {
		return Recipe{}, errors.New(strings.ReplaceAll(err.Error(), "\n", "; "))
	}

	const heading = "[clusters."
	_, afterHeading, _ := strings.Cut(text, "\n"+heading)
	written := Recipe{Sections: heading + afterHeading, Context: context}

	if check := conf.CheckRestart(); check.Level == checks.Block {
		written.WhyNoRoll = "you can look at this cluster, but a roll will refuse it: " + check.Detail + "; " + check.Hint
	}

	return written, nil
}
