package profile

import (
	"cmp"
	"embed"
	"fmt"
	"maps"
	"slices"
	"strings"
	"text/template"
	"unicode"

	"tidal/node/unstable/sshopts"
)

//go:embed *.tmpl
var templates embed.FS

// defaults are the settings of a profile besides its template.
type defaults struct {
	unit       string
	minNodes   int
	drainStops bool // whether the drain ends the process when systemd runs the node
	values     map[string]string
}

func profiles() map[string]defaults {
	return map[string]defaults{
		"etcd": {"etcd", 3, false, map[string]string{"port": "2379"}},
		"nats": {"nats-server", 3, true, map[string]string{
			"port":           "4222",
			"monitor_port":   "8222",
			"monitor_scheme": "http",
		}},
		"valkey": {"valkey-server", 2, false, map[string]string{"port": "6379"}},
		"patroni": {"patroni", 2, false, map[string]string{
			"port":        "8008",
			"pg_port":     "5432",
			"pg_user":     "postgres",
			"pg_database": "postgres",
		}},
	}
}

// Names returns the names of the profiles.
func Names() []string { return slices.Sorted(maps.Keys(profiles())) }

// Node is a node of the cluster.
type Node struct {
	ID, Host string
	Port     string // empty if the node uses the cluster's port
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

// Render returns the operator's file for a cluster.
func Render(c Cluster) (string, error) {
	d, ok := profiles()[c.Profile]
	if !ok {
		return "", fmt.Errorf("there is no profile %q: want %s", c.Profile, strings.Join(Names(), ", "))
	}
	if c.Command == "" && c.StatefulSet == "" {
		c.Unit = cmp.Or(c.Unit, d.unit)
	}
	files, err := takeFileSettings(&c)
	if err != nil {
		return "", err
	}
	if err = c.check(d); err != nil {
		return "", err
	}
	maps.Copy(d.values, c.Values)
	c.Values = d.values
	t, err := template.New("").Delims("<%", "%>").Option("missingkey=error").
		Funcs(template.FuncMap{
			"quote":      quote,
			"each":       c.each,
			"less":       func(n int) int { return n - 1 },
			"drainStops": func() bool { return d.drainStops },
			"sshOptions": func() string { return sshopts.Unattended },
			"file":       func(key string) string { return files[key] },
			"quoteList":  quoteList,
		}).
		ParseFS(templates, "file.tmpl", c.Profile+".tmpl")
	if err != nil {
		return "", err
	}
	var out strings.Builder
	err = t.ExecuteTemplate(&out, "file.tmpl", c)
	return out.String(), err
}

// each fills in format once for each node, and joins the results with sep. {host} becomes the
// node's host. {port} becomes the node's port if it has its own, and otherwise remains as the
// placeholder for the cluster's port.
func (c Cluster) each(format, sep string) string {
	var all []string
	for _, n := range c.Nodes {
		all = append(all, strings.NewReplacer("{host}", n.Host, "{port}", cmp.Or(n.Port, "{port}")).Replace(format))
	}
	return strings.Join(all, sep)
}

// quote returns a text as a TOML string.
func quote(text string) string {
	var out strings.Builder
	out.WriteByte('"')
	for _, r := range text {
		switch {
		case r == '"' || r == '\\':
			out.WriteString(`\` + string(r))
		case r == '\n':
			out.WriteString(`\n`)
		case !unicode.IsPrint(r):
			fmt.Fprintf(&out, `\U%08X`, r)
		default:
			out.WriteRune(r)
		}
	}
	return out.String() + `"`
}
