package config

import (
	"cmp"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/node/kit/duration"
)

// Config is a node's configuration. Load makes its paths absolute and fills in Node.Advertise.
type Config struct {
	Node    Node    `toml:"node"`
	Disk    Disk    `toml:"disk"`
	Cluster Cluster `toml:"cluster"`
	TLS     TLS     `toml:"tls"`
	Metrics Metrics `toml:"metrics,omitempty"`
	Etcd    Etcd    `toml:"etcd,omitempty"`
	Log     Log     `toml:"log,omitempty"`
}

// Node holds a node's identity, data directory and addresses.
type Node struct {
	ID        string `toml:"id"`        // must pass api.CheckNode
	Data      string `toml:"data"`      // directory
	Listen    string `toml:"listen"`    // HOST:PORT
	Advertise string `toml:"advertise"` // URL under which peers and clients reach this node
	Zone      string `toml:"zone"`      // failure domain, may be empty

	// DrainDelay is the minimum time between /health returning 503 at shutdown and the port closing; see ParseDelay.
	DrainDelay string `toml:"drain_delay,omitempty"`
}

// Disk configures the space kept free on the data directory's file system. Values are sizes (see ParseSize), a
// percentage of the file system, or Auto.
type Disk struct {
	Ballast string `toml:"ballast"` // size of a file that is deleted when the disk is full
	Reserve string `toml:"reserve"` // free space below which the node refuses new rows

	// Cache is the size of the database's block cache in memory; "": the default. It is omitted when empty, because older
	// releases reject unknown keys.
	Cache string `toml:"cache,omitempty"`
}

// Cluster identifies the node's cluster.
type Cluster struct {
	Name    string            `toml:"name"`    // must match the certificates
	Join    []string          `toml:"join"`    // URLs of members of a running cluster to join
	Members map[string]string `toml:"members"` // the founding nodes: id to URL
}

// TLS names the files of the node's identity; all empty for plaintext.
type TLS struct {
	CA   string `toml:"ca"`   // bundle of certificates to trust
	Cert string `toml:"cert"` // chain of the node's certificate
	Key  string `toml:"key"`  // its private key

	// Dir is the folder of automatic certificates; see Config.TLSDir.
	Dir string `toml:"dir,omitempty"`
}

// Limits of the founding list: all founders are voters of the meta group.
const (
	MinMembers = 1
	MaxMembers = 5
)

// DefaultPort is the single port for clients, peers, health checks and metrics.
const DefaultPort = 8433

// Default returns the default configuration.
func Default() Config {
	return Config{Node: Node{Listen: "127.0.0.1:8433", DrainDelay: "5s"}, Disk: Disk{Ballast: Auto, Reserve: Auto}}
}

// JoinURLs returns the members that a node with an empty disk asks for admission: those of
// cluster.join, or else the founders. It is empty for a founder without cluster.join.
func (c Config) JoinURLs() []string {
	if _, founder := c.Cluster.Members[c.Node.ID]; founder || len(c.Cluster.Join) > 0 {
		return c.Cluster.Join
	}
	return slices.Sorted(maps.Values(c.Cluster.Members))
}

// Plaintext reports whether TLS is disabled, which Validate allows only on loopback.
func (c Config) Plaintext() bool { return c.TLS == TLS{} }

// TLSDir returns the folder in which the node keeps automatic certificates. By default it is beside the data directory,
// because several procedures empty that.
func (c Config) TLSDir() string { return cmp.Or(c.TLS.Dir, filepath.Clean(c.Node.Data)+"-tls") }

// Scheme returns the scheme of the cluster's URLs: http without TLS, else https.
func (c Config) Scheme() string {
	if c.Plaintext() {
		return "http"
	}
	return "https"
}

// HostPort returns the address to dial for a URL that Validate accepts.
func HostPort(address string) string {
	_, hostPort, _ := strings.Cut(address, "://")
	return hostPort
}

// loopback reports whether a HOST:PORT or URL has a loopback host.
func loopback(address string) bool {
	if u, err := url.Parse(address); err == nil && u.Host != "" {
		address = u.Host
	}
	host, _, err := net.SplitHostPort(address)
	if err != nil {
		return false
	}
	if host == "localhost" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.Unmap().IsLoopback()
}

// MostDrainDelay is the maximum Node.DrainDelay. It leaves enough of the shutdown timeout for the stop request and the
// last responses.
const MostDrainDelay = 15 * time.Second

// ParseDelay reads a Node.DrainDelay: 0s, 500ms or 5s.
func ParseDelay(text string) (time.Duration, error) {
	d, err := duration.Parse(text)
	switch {
	case err != nil || d < 0:
		return 0, fmt.Errorf("%q is not a duration", text)
	case d > MostDrainDelay:
		return 0, fmt.Errorf("%q is more than %s, the maximum that fits into a shutdown", text, MostDrainDelay)
	}
	return d, nil
}

// Delay returns DrainDelay as a duration, or 0 if it is empty or invalid.
func (n Node) Delay() time.Duration {
	d, _ := ParseDelay(n.DrainDelay)
	return d
}

// Etcd configures the etcd API.
type Etcd struct {
	// ProgressInterval is a duration; "": 5s.
	ProgressInterval string `toml:"progress_interval,omitempty"`
}

const (
	defaultProgress = 5 * time.Second
	leastProgress   = 100 * time.Millisecond
)

// Progress returns the interval at which an idle watch gets its table's revision, if it asks for that.
func (e Etcd) Progress() time.Duration {
	if d, err := duration.Parse(e.ProgressInterval); err == nil && d >= leastProgress {
		return d
	}
	return defaultProgress
}

// Log configures what a node logs.
type Log struct {
	// SlowRequest is a duration; "": 500ms.
	SlowRequest string `toml:"slow_request,omitempty"`
}

const (
	defaultSlow = 500 * time.Millisecond
	leastSlow   = time.Millisecond
)

// Slow returns the duration from which a row request is logged.
func (l Log) Slow() time.Duration {
	if d, err := duration.Parse(l.SlowRequest); err == nil && d >= leastSlow {
		return d
	}
	return defaultSlow
}

// Metrics configures the port for scrapers that have no client certificate.
type Metrics struct {
	Listen string `toml:"listen"` // HOST:PORT; "": no such port
}

func (v *validator) metrics() {
	const key, hint = "metrics.listen", "as 0.0.0.0:9433"
	address := v.c.Metrics.Listen
	if address == "" {
		return
	}
	if err := checkListen(address); err != nil {
		v.add(key, hint, "%q %v", address, err)
		return
	}
	_, port, _ := net.SplitHostPort(address)
	if _, taken, _ := net.SplitHostPort(v.c.Node.Listen); port == taken {
		v.add(key, hint, "port %s is the port of node.listen", port)
	}
}
