package generic

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"tidal/roll"
)

// defaultReloadLimit is the default of tls.reload_limit. It is long enough for Patroni, which does
// not reload until the next round of its main loop.
const defaultReloadLimit = time.Minute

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

// TLS returns the settings for the certificates of each node.
func (c *Config) TLS() []NodeTLS {
	var all []NodeTLS
	for _, m := range c.members {
		node := m.files
		node.Node = m.id
		node.Served = m.served
		all = append(all, node)
	}
	return all
}

// install reads the keys that say how a node gets its certificates.
func (p *problems) install(c *Config, s *TLSSettings) {
	if s == nil {
		return
	}
	if s.Install == nil {
		if s.Dir != "" || s.Reload != nil {
			p.add("tls.install", errors.New("is missing: tls.dir and tls.reload need this command"))
		}
		return
	}
	c.install = p.plainCommand("tls.install", c, s.Install)
	c.reload = p.plainCommand("tls.reload", c, s.Reload)
	var reloadLimit time.Duration
	p.duration("tls.reload_limit", s.ReloadLimit, defaultReloadLimit, &reloadLimit)
	for i := range c.members {
		m := &c.members[i]
		m.files = NodeTLS{
			Dir:             fill(s.Dir, m.vars),
			CertFiles:       fileNames(s.CertFiles, "tls.crt", m.vars),
			KeyFiles:        fileNames(s.KeyFiles, "tls.key", m.vars),
			CAFiles:         fileNames(s.CAFiles, "bundle.crt", m.vars),
			Owner:           fill(s.Owner, m.vars),
			Mode:            cmp.Or(s.Mode, "0600"),
			CanReload:       s.Reload != nil || c.hasBuiltInReload(),
			ReloadLimit:     reloadLimit,
			RestartForTrust: s.RestartForTrust,
		}
		if err := checkFiles(m); err != nil {
			p.add("", fmt.Errorf("%w, for node %s", err, m.id))
			return
		}
	}
}

// plainCommand parses and validates the command that is configured under key. The command may use
// neither a peer's placeholders nor environment variables that come from probes.
func (p *problems) plainCommand(key string, c *Config, setting any) Template {
	command, err := templateOf(setting)
	p.add(key, err)
	p.checkForEachNode(key, c, nil, command.check)
	return command
}

func fileNames(setting []string, byDefault string, vars map[string]string) []string {
	if len(setting) == 0 {
		return []string{byDefault}
	}
	var names []string
	for _, name := range setting {
		names = append(names, fill(name, vars))
	}
	return names
}

func checkFiles(m *member) error {
	files := &m.files
	switch {
	case len(m.served) == 0:
		return errors.New("tls.served is missing: without it, nothing shows that a node uses its new certificate")
	case !strings.HasPrefix(files.Dir, "/"):
		return fmt.Errorf("tls.dir is %q: want the absolute path of the certificates' folder on the node", files.Dir)
	case !regexp.MustCompile(`^0?[46][04]0$`).MatchString(files.Mode):
		return fmt.Errorf("tls.mode is %q: want 0600, 0640, 0400 or 0440, because it applies to the private key", files.Mode)
	}
	names := slices.Concat(files.CertFiles, files.KeyFiles, files.CAFiles)
	for i, name := range names {
		if !regexp.MustCompile(`^\w[\w.@+-]*$`).MatchString(name) {
			return fmt.Errorf("tls names the file %q: want a plain name of a file in tls.dir", name)
		}
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("tls names the file %s twice", name)
		}
	}
	if err := roll.CheckWord("tls.dir", files.Dir); err != nil {
		return err
	}
	return roll.CheckWord("tls.owner", files.Owner)
}

// RunInstall starts a shell on node with the command tls.install, passes script to it on stdin, and
// returns the output.
func (c *Cluster) RunInstall(ctx context.Context, node, script string) (string, error) {
	command := c.Config.install
	command.input = script
	return c.runTLSCommand(ctx, "tls.install", command, node)
}

func (c *Config) hasBuiltInReload() bool {
	return c.profile != nil && c.profile.ReloadCertificates != nil
}

// RunReload runs the command tls.reload for a node, or else the reload of the profile.
func (c *Cluster) RunReload(ctx context.Context, node string) error {
	if c.Config.reload.empty() && c.Config.hasBuiltInReload() {
		if err := c.Config.profile.ReloadCertificates(ctx, c.profileRecipe(), node); err != nil {
			return fmt.Errorf("the reload failed for node %s: %w", node, c.profileError(err))
		}
		return nil
	}

	_, err := c.runTLSCommand(ctx, "tls.reload", c.Config.reload, node)
	return err
}

func (c *Cluster) runTLSCommand(ctx context.Context, key string, command Template, node string) (string, error) {
	m, err := c.Config.member(node)
	if err != nil {
		return "", err
	}
	if command.empty() {
		return "", fmt.Errorf("the recipe of cluster %s has no %s", c.Config.Name, key)
	}
	out, err := c.run(ctx, command, m.vars, c.Config.limit, "TIDAL_NODE="+node)
	if failed, ok := errors.AsType[*roll.CommandError](err); ok {
		return "", fmt.Errorf("%s failed for node %s: %s", key, node, shortened(withoutPEM(failed.Exit(), command.input)))
	}
	return out, err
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
func (c *Cluster) Probe(ctx context.Context, node string) roll.Node {
	m, err := c.Config.member(node)
	if err != nil {
		return roll.Node{ID: node, Silent: err.Error()}
	}
	return c.probeNode(ctx, m).node
}
