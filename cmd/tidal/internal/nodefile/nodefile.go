package nodefile

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode"

	"tidal/node/config"
)

// Text returns a node's file. It leaves out the keys that are empty, and the disk's if they have their defaults, so that
// every release reads it.
func Text(c *config.Config) string {
	var b strings.Builder
	key := func(name, value string) {
		if value != "" {
			fmt.Fprintf(&b, "%s = %s\n", name, quote(value))
		}
	}
	b.WriteString("# `tidal config example` prints all keys.\n\n[node]\n")
	key("id", c.Node.ID)
	key("data", c.Node.Data)
	key("listen", c.Node.Listen)
	key("advertise", c.Node.Advertise)
	key("zone", c.Node.Zone)
	if c.Disk != config.Default().Disk {
		b.WriteString("\n[disk]\n")
		key("ballast", c.Disk.Ballast)
		key("reserve", c.Disk.Reserve)
	}
	b.WriteString("\n[cluster]\n")
	key("name", c.Cluster.Name)
	if len(c.Cluster.Join) > 0 {
		var urls []string
		for _, url := range c.Cluster.Join {
			urls = append(urls, quote(url))
		}
		fmt.Fprintf(&b, "join = [%s]\n", strings.Join(urls, ", "))
	} else {
		b.WriteString("\n[cluster.members]\n")
	}
	for _, id := range slices.Sorted(maps.Keys(c.Cluster.Members)) {
		key(id, c.Cluster.Members[id])
	}
	b.WriteString("\n[tls]\n")
	key("ca", c.TLS.CA)
	key("cert", c.TLS.Cert)
	key("key", c.TLS.Key)
	key("dir", c.TLS.Dir)
	return b.String()
}

// quote returns a basic string of TOML, which lacks some of Go's escapes.
func quote(s string) string {
	var b strings.Builder
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			b.WriteString(`\` + string(r))
		case unicode.IsControl(r):
			fmt.Fprintf(&b, `\u%04X`, r)
		default:
			b.WriteRune(r)
		}
	}
	return `"` + b.String() + `"`
}
