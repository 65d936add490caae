package config

import (
	"fmt"
	"maps"
	"slices"
	"strings"
)

// Key is a configuration setting.
type Key struct {
	Name string // as in the file: "node.id"
	Form string // of the value, for help: "ID", "DIR"
	Doc  string // one line

	text func(*Config) *string           // accessor of a string field; exactly one accessor is set
	list func(*Config) map[string]string // accessor of an ID=URL map
	urls func(*Config) *[]string         // accessor of a URL list
	path bool                            // the value is a path, relative to the file or the working directory
}

// Env returns the key's environment variable: "TIDAL_NODE_ID".
func (k Key) Env() string {
	return "TIDAL_" + strings.ToUpper(strings.ReplaceAll(k.Name, ".", "_"))
}

// Flag returns the key's flag without dashes: "node-id".
func (k Key) Flag() string { return strings.NewReplacer(".", "-", "_", "-").Replace(k.Name) }

// Keys returns every key in the order of the file.
func Keys() []Key { return append(localKeys(), networkKeys()...) }

// localKeys returns the keys of the node itself and of its disk.
func localKeys() []Key {
	return []Key{
		{
			Name: "node.id", Form: "ID", Doc: "permanent name of this node in the cluster: [a-z0-9][a-z0-9-]{0,62}",
			text: func(c *Config) *string { return &c.Node.ID },
		},
		{
			Name: "node.data", Form: "DIR", Doc: "directory of this node's data; not shared with other nodes", path: true,
			text: func(c *Config) *string { return &c.Node.Data },
		},
		{
			Name: "node.listen", Form: "HOST:PORT", Doc: "address to listen on for clients and peers",
			text: func(c *Config) *string { return &c.Node.Listen },
		},
		{
			Name: "node.advertise", Form: "URL", Doc: "address under which others reach this node; its entry in the member list by default",
			text: func(c *Config) *string { return &c.Node.Advertise },
		},
		{
			Name: "node.zone", Form: "ZONE", Doc: "failure domain of this node: up to 63 letters, digits, dots, dashes and underscores",
			text: func(c *Config) *string { return &c.Node.Zone },
		},
		{
			Name: "node.drain_delay", Form: "DURATION", Doc: "minimum time between /health returning 503 at shutdown and the port closing, for load balancers",
			text: func(c *Config) *string { return &c.Node.DrainDelay },
		},
		{
			Name: "disk.ballast", Form: "SIZE", Doc: "size of a file that is deleted when the disk is full, or auto: 1 %, at most 1GiB",
			text: func(c *Config) *string { return &c.Disk.Ballast },
		},
		{
			Name: "disk.reserve", Form: "SIZE", Doc: "free space below which the node refuses new rows, or auto: 5 %, from 64MiB to 2GiB",
			text: func(c *Config) *string { return &c.Disk.Reserve },
		},
		{
			Name: "disk.cache", Form: "SIZE", Doc: "memory for caching the database's blocks; by default about a tenth of the memory limit, or 192MiB without a limit",
			text: func(c *Config) *string { return &c.Disk.Cache },
		},
	}
}

// networkKeys returns the keys that concern peers and clients.
func networkKeys() []Key {
	return []Key{
		{
			Name: "cluster.name", Form: "NAME", Doc: "name of the cluster, as its certificates carry it",
			text: func(c *Config) *string { return &c.Cluster.Name },
		},
		{
			Name: "cluster.join", Form: "URL,…", Doc: "members of a running cluster to join; used while this node's disk is empty",
			urls: func(c *Config) *[]string { return &c.Cluster.Join },
		},
		{
			Name: "cluster.members", Form: "ID=URL,…", Doc: "the nodes that found the cluster, the same on all; a node that is not listed joins them",
			list: func(c *Config) map[string]string { return c.Cluster.Members },
		},
		{
			Name: "tls.ca", Form: "FILE", Doc: "certificates to trust", path: true,
			text: func(c *Config) *string { return &c.TLS.CA },
		},
		{
			Name: "tls.cert", Form: "FILE", Doc: "this node's certificate and its chain", path: true,
			text: func(c *Config) *string { return &c.TLS.Cert },
		},
		{
			Name: "tls.key", Form: "FILE", Doc: "private key of the certificate", path: true,
			text: func(c *Config) *string { return &c.TLS.Key },
		},
		{
			Name: "tls.dir", Form: "DIR", Doc: "folder of automatic certificates, which the node writes; node.data with -tls appended by default", path: true,
			text: func(c *Config) *string { return &c.TLS.Dir },
		},
		{
			Name: "metrics.listen", Form: "HOST:PORT", Doc: "second address that serves /metrics alone, over HTTP and without a certificate",
			text: func(c *Config) *string { return &c.Metrics.Listen },
		},
		{
			Name: "etcd.progress_interval", Form: "DURATION", Doc: "interval of the progress notifications of an idle etcd watch; 5s by default",
			text: func(c *Config) *string { return &c.Etcd.ProgressInterval },
		},
		{
			Name: "log.slow_request", Form: "DURATION", Doc: "duration from which a row request is logged, with where it waited; 500ms by default",
			text: func(c *Config) *string { return &c.Log.SlowRequest },
		},
	}
}

// Value returns the key's value in c, in the syntax of its environment variable.
func (k Key) Value(c Config) string {
	if k.text != nil {
		return *k.text(&c)
	}
	if k.urls != nil {
		return strings.Join(*k.urls(&c), ",")
	}
	list := k.list(&c)
	parts := make([]string, 0, len(list))
	for _, id := range slices.Sorted(maps.Keys(list)) {
		parts = append(parts, id+"="+list[id])
	}
	return strings.Join(parts, ",")
}

// set parses a value from a flag or the environment into c.
func (k Key) set(c *Config, text string) error {
	if k.text != nil {
		*k.text(c) = text
		return nil
	}
	if k.urls != nil {
		var urls []string
		for url := range strings.SplitSeq(text, ",") {
			urls = append(urls, strings.TrimSpace(url))
		}
		*k.urls(c) = urls
		return nil
	}
	list := map[string]string{}
	for part := range strings.SplitSeq(text, ",") {
		id, url, ok := strings.Cut(part, "=")
		id = strings.TrimSpace(id)
		if !ok || id == "" {
			return &KeyError{Key: k.Name, Text: fmt.Sprintf("%q is not of the form ID=URL", part), Hint: "as in a=https://node-a:8433,b=https://node-b:8433"}
		}
		if _, twice := list[id]; twice {
			return &KeyError{Key: k.Name, Text: fmt.Sprintf("node %q is listed twice", id)}
		}
		list[id] = strings.TrimSpace(url)
	}
	c.Cluster.Members = list
	return nil
}
