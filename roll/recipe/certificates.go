package recipe

import (
	"fmt"
	"net/url"
	"slices"
	"time"
)

// NodeTLS holds the TLSSettings of one node, with their defaults and placeholders filled in.
type NodeTLS struct {
	Node   string
	Served []*url.URL

	Dir       string // Dir is empty if the cluster has no command tls.install.
	CertFiles []string
	KeyFiles  []string
	CAFiles   []string
	Owner     string
	Mode      string

	CanReload       bool
	ReloadLimit     time.Duration
	RestartForTrust bool
}

// Certificate describes the files of one certificate on one machine. An empty Owner or Mode means that
// the files keep their own.
type Certificate struct {
	NodeTLS // Its field Node is empty for a client.

	// ID is unique in the recipe. A node's main certificate has the id of that node.
	ID string
	// Name is that of the table below tls.certificates or tls.clients. It is empty for a main certificate.
	Name string
	// Host is the machine. If the recipe does not name that of a node, it is the id of the node.
	Host string
	// KeepsKey is set if tls.sign renews the certificate for its present key.
	KeepsKey bool

	vars                  map[string]string
	install, reload, sign Template
}

// IsClient reports whether the certificate is a client's, and not a node's.
func (c Certificate) IsClient() bool { return c.Node == "" }

// String names the holder in a message, as in "node a", "node a (peer)" or "client patroni on db1".
func (c Certificate) String() string {
	switch {
	case c.IsClient():
		return fmt.Sprintf("client %s on %s", c.Name, c.vars["node"])
	case c.Name != "":
		return fmt.Sprintf("node %s (%s)", c.Node, c.Name)
	}
	return "node " + c.Node
}

// Certificates returns the main certificate of each node, then the further ones, and then those of the clients.
func (c *Config) Certificates() []Certificate { return slices.Clone(c.certificates) }

// ProfileName returns the name of the recipe's built-in profile, or "".
func (c *Config) ProfileName() string { return c.profileName }

// HasSigner reports whether the command tls.sign issues the certificates, instead of an authority of tidal's.
func (c *Config) HasSigner() bool {
	return slices.ContainsFunc(c.certificates, func(certificate Certificate) bool { return !certificate.sign.empty() })
}

// TLS returns the settings for the main certificate of each node.
func (c *Config) TLS() []NodeTLS {
	var all []NodeTLS
	for _, certificate := range c.certificates {
		if certificate.Name == "" {
			all = append(all, certificate.NodeTLS)
		}
	}
	return all
}

func (c *Config) certificate(id string) (Certificate, error) {
	at := slices.IndexFunc(c.certificates, func(certificate Certificate) bool { return certificate.ID == id })
	if at < 0 {
		return Certificate{}, fmt.Errorf("the recipe of cluster %s has no node or certificate %s", c.Name, id)
	}
	return c.certificates[at], nil
}
