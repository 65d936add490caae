package profile

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// takeFileSettings returns the folder, the names and the owner of a node's certificate files. If
// the user has set any of these in c.Values, it removes them from there, because they are written
// to the TOML table "tls" instead.
func takeFileSettings(c *Cluster) (map[string]string, error) {
	settings := map[string]string{
		"tls_dir":   "/etc/" + c.Profile + "/tls",
		"tls_cert":  "tls.crt",
		"tls_key":   "tls.key",
		"tls_ca":    "bundle.crt",
		"tls_owner": c.Profile,
	}
	if c.Profile == "patroni" {
		settings["tls_owner"] = "postgres"
	}
	if strings.Contains(c.Unit, "{node}") { // Several nodes may run on one machine.
		settings["tls_dir"] += "/{node}"
	}
	c.Values = maps.Clone(c.Values)
	for _, key := range slices.Sorted(maps.Keys(settings)) {
		value, isSet := c.Values[key]
		if !isSet {
			continue
		}
		if c.CA == "" || c.Unit == "" {
			return nil, fmt.Errorf("the value %s needs --ca, and nodes that systemd runs", key)
		}
		settings[key] = value
		delete(c.Values, key)
	}
	return settings, nil
}

// quoteList takes a comma-separated list of names and quotes each one, for use inside a TOML array.
func quoteList(names string) string {
	return quoteAll(strings.Split(names, ","))
}
