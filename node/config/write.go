package config

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/node/api"
)

// KeepTuning gives a new configuration the keys of a prepared file that concern neither the node's identity nor its cluster.
func KeepTuning(c, prepared *Config) {
	preset := Default()
	c.Node.DrainDelay = cmp.Or(prepared.Node.DrainDelay, preset.Node.DrainDelay)
	c.Disk = Disk{Ballast: cmp.Or(prepared.Disk.Ballast, preset.Disk.Ballast), Reserve: cmp.Or(prepared.Disk.Reserve, preset.Disk.Reserve), Cache: prepared.Disk.Cache}
	c.Metrics = prepared.Metrics
	c.Etcd = prepared.Etcd
}

// NodeFileText returns a node's file. It leaves out the keys that are empty, and those of KeepTuning if they have their defaults.
func NodeFileText(c *Config) string {
	var b strings.Builder
	key := func(name, value string) {
		if value != "" {
			fmt.Fprintf(&b, "%s = %s\n", name, Quote(value))
		}
	}
	b.WriteString("# `tidal config example` prints all keys.\n\n[node]\n")
	key("id", c.Node.ID)
	key("data", c.Node.Data)
	key("listen", c.Node.Listen)
	key("advertise", c.Node.Advertise)
	key("zone", c.Node.Zone)
	if c.Node.DrainDelay != Default().Node.DrainDelay {
		key("drain_delay", c.Node.DrainDelay)
	}
	if c.Disk != Default().Disk {
		b.WriteString("\n[disk]\n")
		key("ballast", c.Disk.Ballast)
		key("reserve", c.Disk.Reserve)
		key("cache", c.Disk.Cache)
	}
	b.WriteString("\n[cluster]\n")
	key("name", c.Cluster.Name)
	if len(c.Cluster.Join) > 0 {
		var urls []string
		for _, url := range c.Cluster.Join {
			urls = append(urls, Quote(url))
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
	if c.Metrics != (Metrics{}) {
		b.WriteString("\n[metrics]\n")
		key("listen", c.Metrics.Listen)
	}
	if c.Etcd != (Etcd{}) {
		b.WriteString("\n[etcd]\n")
		key("progress_interval", c.Etcd.ProgressInterval)
	}
	return b.String()
}

// Quote returns a text as a string of TOML, in the double quotes that the manual shows. Every string of JSON is one, as
// long as DEL is escaped too. The TOML library would choose single quotes.
func Quote(text string) string { return string(api.AppendJSON(nil, text)) }
