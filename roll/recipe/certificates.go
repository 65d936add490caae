package recipe

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"tidal/roll/clusterview"
	"tidal/roll/remote"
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

// installOutputKept leaves room for a system's bundle of authorities, which has about 200 KiB.
const installOutputKept = 8 << 20

// RunInstall starts a shell with the command tls.install, passes script to it on stdin, and returns
// the output. id is that of a node or of a Certificate.
func (c *Cluster) RunInstall(ctx context.Context, id, script string) (string, error) {
	certificate, err := c.Config.certificate(id)
	if err != nil {
		return "", err
	}

	command := certificate.install
	command.input = script
	command.stdoutKept = installOutputKept
	return c.runTLSCommand(ctx, certificate, "install", command, c.Config.limit)
}

// RunSign passes a signing request to the command tls.sign of the Certificate with that id, and returns
// the output.
func (c *Cluster) RunSign(ctx context.Context, id, request string) (string, error) {
	certificate, err := c.Config.certificate(id)
	if err != nil {
		return "", err
	}

	command := certificate.sign
	command.input = request
	return c.runTLSCommand(ctx, certificate, "sign", command, c.Config.signLimit)
}

func (c *Config) hasBuiltInReload() bool {
	return c.profile != nil && c.profile.ReloadCertificates != nil
}

// RunReload runs the command tls.reload, or else the reload of the profile. id is that of a node or of
// a Certificate.
func (c *Cluster) RunReload(ctx context.Context, id string) error {
	certificate, err := c.Config.certificate(id)
	if err != nil {
		return err
	}

	if certificate.reload.empty() && certificate.CanReload {
		if err = c.Config.profile.ReloadCertificates(ctx, c.profileRecipe(), certificate.Node); err != nil {
			return fmt.Errorf("the reload failed for %s: %w", certificate, c.profileError(err))
		}
		return nil
	}

	_, err = c.runTLSCommand(ctx, certificate, "reload", certificate.reload, c.Config.limit)
	return err
}

func (c *Cluster) runTLSCommand(ctx context.Context, certificate Certificate, key string, command Template, limit time.Duration) (string, error) {
	if command.empty() {
		return "", fmt.Errorf("the recipe of cluster %s has no tls.%s", c.Config.Name, key)
	}

	out, err := c.run(ctx, command, certificate.vars, limit, "TIDAL_NODE="+certificate.vars["node"])
	failed, hasFailed := errors.AsType[*remote.CommandError](err)
	if !hasFailed {
		return out, err
	}

	cause := failed.Exit()
	if key == "sign" { // Signers such as openssl name the cause first, and end with a trace of their library.
		cause = strings.TrimSuffix(failed.Err.Error()+": "+strings.TrimSpace(failed.Output), ": ")
		cause = regexp.MustCompile(`(?s)-----BEGIN .*?(-----END [^-]*-----|$)`).ReplaceAllString(cause, "…")
	}
	return "", fmt.Errorf("tls.%s failed for %s: %s", key, certificate, shortened(withoutPEM(cause, command.input)))
}

// withoutPEM finds the lines of base64 in script, and removes them from text. This keeps the
// private key out of error messages, because a shell that traces its script prints the key too.
func withoutPEM(text, script string) string {
	for _, line := range regexp.MustCompile(`(?m)^[A-Za-z0-9+/=]{16,}`).FindAllString(script, -1) {
		text = strings.ReplaceAll(text, line, "…")
	}
	return text
}

// Probe runs the probes of a single node.
func (c *Cluster) Probe(ctx context.Context, node string) clusterview.Node {
	m, err := c.Config.member(node)
	if err != nil {
		return clusterview.Node{ID: node, Silent: err.Error()}
	}
	return c.lookAtNode(ctx, m).node
}
