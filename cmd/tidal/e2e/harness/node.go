package harness

import (
	"slices"
	"strings"
)

// Node is a node of tidal that is configured by flags.
type Node struct {
	ID, Data string
	Cluster  string
	URL      string // at which it listens
	TLS      Files
}

// Args returns the arguments of tidal, without the founders or the nodes to join.
func (n Node) Args() []string {
	_, address, _ := strings.Cut(n.URL, "://")
	return slices.Concat([]string{
		"serve", "--node-id", n.ID, "--node-data", n.Data, "--node-listen", address, "--node-advertise", n.URL, "--cluster-name", n.Cluster,
	}, n.TLS.FlagsNamed("--tls-ca", "--tls-cert", "--tls-key"))
}
