package recipe

import (
	"cmp"
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"tidal/pki/handshake"
	"tidal/roll/remote"
)

const (
	// defaultReloadLimit is the default of tls.reload_limit. It is long enough for Patroni, which does
	// not reload until the next round of its main loop.
	defaultReloadLimit = time.Minute
	defaultSignLimit   = time.Minute
)

// certificateReader turns the table tls of a recipe into the certificates of its Config.
type certificateReader struct {
	config      *Config
	settings    *TLSSettings
	values      map[string]string // These are the cluster's values, with their placeholders unfilled.
	reloadLimit time.Duration
}

// certificates reads the keys that say how the nodes and their clients get their certificates.
func (p *problems) certificates(c *Config, s *Settings) {
	if s.TLS == nil || s.TLS.Install == nil {
		for i := range c.members {
			c.certificates = append(c.certificates, c.members[i].mainCertificate())
		}
		if s.TLS != nil && s.TLS.needsInstall() {
			p.add("tls.install", errors.New("is missing: all keys of tls but served need this command"))
		}
		return
	}

	reader := certificateReader{config: c, settings: s.TLS, values: map[string]string{}}
	for key, value := range s.Values {
		reader.values[key] = fmt.Sprint(value)
	}
	p.duration("tls.reload_limit", s.TLS.ReloadLimit, defaultReloadLimit, &reader.reloadLimit)
	p.duration("tls.sign_limit", s.TLS.SignLimit, defaultSignLimit, &c.signLimit)

	// The other tables inherit from this one, so they would only repeat its problem.
	if err := reader.readMain(); err != nil {
		p.add("", err)
		return
	}
	for _, name := range slices.Sorted(maps.Keys(s.TLS.Certificates)) {
		p.add("", reader.readFurther(name))
	}
	for _, name := range slices.Sorted(maps.Keys(s.TLS.Clients)) {
		p.add("", reader.readClient(name))
	}
}

func (s *TLSSettings) needsInstall() bool {
	hasCommands := s.Reload != nil || s.Sign != nil
	hasTables := len(s.Certificates) > 0 || len(s.Clients) > 0
	return s.Dir != "" || hasCommands || hasTables
}

// mainCertificate returns what is known of a node's certificate without the table tls.
func (m *member) mainCertificate() Certificate {
	return Certificate{NodeTLS: NodeTLS{Node: m.id, Served: slices.Clone(m.served)}, ID: m.id, vars: m.vars}
}

func (r *certificateReader) readMain() error {
	settings := r.settings.mainCertificate()
	if settings.Owner == "" && settings.Sign == nil {
		return errors.New("tls.owner is empty: want the USER or USER:GROUP of the files")
	}

	for i := range r.config.members {
		certificate := r.config.members[i].mainCertificate()
		if len(certificate.Served) == 0 {
			return errors.New("tls.served is missing: without it, nothing shows that a node uses its new certificate")
		}
		if err := r.add("tls", certificate, settings); err != nil {
			return err
		}
	}
	return nil
}

func (r *certificateReader) readFurther(name string) error {
	table := "tls.certificates." + name
	settings := r.settings.Certificates[name].inheritAsNode(r.settings.mainCertificate())
	switch {
	case !isPlainName(name):
		return fmt.Errorf("tls.certificates has the name %q: want one word, such as peer", name)
	case r.settings.Sign == nil:
		return fmt.Errorf("%s needs tls.sign: tidal's own authority gives a node one certificate, so list all its files in tls.cert_files", table)
	case settings.Hosts != nil:
		return fmt.Errorf("%s.hosts is only for clients: every node has this certificate", table)
	case settings.Served == nil:
		return fmt.Errorf("%s.served is missing: list the addresses that serve this certificate, or write [] if tidal can reach none", table)
	}

	for i := range r.config.members {
		m := &r.config.members[i]
		certificate := Certificate{NodeTLS: NodeTLS{Node: m.id}, ID: m.id + "/" + name, Name: name, vars: m.vars}
		for _, text := range settings.Served {
			address, err := servedAddress(text, m.vars)
			if err != nil {
				return fmt.Errorf("%s.served %w, for node %s", table, err, m.id)
			}
			certificate.Served = append(certificate.Served, address)
		}

		m.served = append(m.served, certificate.Served...)
		if err := r.add(table, certificate, settings); err != nil {
			return err
		}
	}
	return nil
}

func (r *certificateReader) readClient(name string) error {
	table := "tls.clients." + name
	settings := r.settings.Clients[name].inheritAsClient(r.settings.mainCertificate())
	switch {
	case !isPlainName(name):
		return fmt.Errorf("tls.clients has the name %q: want one word, such as patroni", name)
	case settings.Sign != nil && r.settings.Sign == nil:
		return fmt.Errorf("%s.sign needs tls.sign: without it, tidal's own authority signs for nodes and clients", table)
	case settings.Served != nil:
		return fmt.Errorf("%s.served is only for the certificates of nodes", table)
	case len(settings.Hosts) == 0:
		return fmt.Errorf("%s.hosts is missing: list the machines of this client, as host names or as ids of nodes", table)
	}

	for i, host := range settings.Hosts {
		if err := remote.CheckWord("a host in "+table+".hosts", host); err != nil {
			return err
		}
		if slices.Contains(settings.Hosts[:i], host) {
			return fmt.Errorf("%s.hosts names %s twice", table, host)
		}

		vars := r.valuesOfHost(host)
		certificate := Certificate{ID: "client/" + name + "/" + host, Name: name, vars: vars}
		if err := r.add(table, certificate, settings); err != nil {
			return err
		}
	}
	return nil
}

// valuesOfHost returns the placeholders for a client's machine. The machine of a node has those of that node.
func (r *certificateReader) valuesOfHost(host string) map[string]string {
	for _, m := range r.config.members {
		if m.id == host || m.vars["host"] == host {
			return m.vars
		}
	}

	vars := map[string]string{"node": host, "host": host}
	_ = resolve(vars, r.values) // A value that needs a node's own key stays unset, and is reported if the client uses it.
	return vars
}

// add completes a certificate from the settings of its table, and adds it to the configuration.
func (r *certificateReader) add(table string, certificate Certificate, settings CertificateSettings) error {
	vars := certificate.vars
	certificate.Host = cmp.Or(vars["host"], vars["node"])
	certificate.Dir = fill(settings.Dir, vars)
	certificate.CertFiles = fillAll(settings.CertFiles, vars)
	certificate.KeyFiles = fillAll(settings.KeyFiles, vars)
	certificate.CAFiles = fillAll(settings.CAFiles, vars)
	certificate.Owner = fill(settings.Owner, vars)
	certificate.Mode = settings.Mode
	certificate.KeepsKey = settings.KeepKey != nil && *settings.KeepKey

	profileReloads := !certificate.IsClient() && r.config.hasBuiltInReload()
	certificate.CanReload = settings.Reload != nil || profileReloads
	certificate.ReloadLimit = r.reloadLimit
	certificate.RestartForTrust = r.settings.RestartForTrust

	var installErr, reloadErr, signErr error
	certificate.install, installErr = r.plainCommand(table+".install", settings.Install, vars)
	certificate.reload, reloadErr = r.plainCommand(table+".reload", settings.Reload, vars)
	certificate.sign, signErr = r.plainCommand(table+".sign", settings.Sign, vars)
	if err := errors.Join(installErr, reloadErr, signErr, certificate.checkFiles(table)); err != nil {
		return fmt.Errorf("%w, for %s", err, certificate)
	}

	r.config.certificates = append(r.config.certificates, certificate)
	return nil
}

// plainCommand parses and validates the command that is configured under key. The command may use
// neither a peer's placeholders nor environment variables that come from probes.
func (r *certificateReader) plainCommand(key string, setting any, vars map[string]string) (Template, error) {
	command, err := templateOf(setting)
	if err == nil {
		err = cmp.Or(command.check(vars), r.config.secrets.checkIsNoArgument(command))
	}
	if err != nil {
		return command, fmt.Errorf("%s %w", key, err)
	}
	return command, nil
}

func fillAll(texts []string, vars map[string]string) []string {
	var filled []string
	for _, text := range texts {
		filled = append(filled, fill(text, vars))
	}
	return filled
}

func isPlainName(name string) bool { return regexp.MustCompile(`^\w[\w.@+-]*$`).MatchString(name) }

func (c Certificate) checkFiles(table string) error {
	switch {
	case !strings.HasPrefix(c.Dir, "/"):
		return fmt.Errorf("%s.dir is %q: want the absolute path of the certificates' folder on the node", table, c.Dir)
	case c.Mode != "" && !regexp.MustCompile(`^0?[46][04]0$`).MatchString(c.Mode):
		return fmt.Errorf("%s.mode is %q: want 0600, 0640, 0400 or 0440, because it applies to the private key", table, c.Mode)
	case len(c.CertFiles) == 0 || len(c.KeyFiles) == 0:
		return fmt.Errorf("%s needs cert_files and key_files", table)
	case c.KeepsKey && c.sign.empty():
		return fmt.Errorf("%s.keep_key needs tls.sign: tidal's own authority keeps each key unless you give --rekey", table)
	}

	names := slices.Concat(c.CertFiles, c.KeyFiles, c.CAFiles)
	for i, name := range names {
		if slices.Contains(names[:i], name) {
			return fmt.Errorf("%s names the file %s twice", table, name)
		}

		isOnlyRead := !c.sign.empty() && slices.Contains(c.CAFiles, name)
		isPlainPath := path.Clean(name) == name && isPlainName(path.Base(name))
		if !isOnlyRead && !isPlainPath {
			return fmt.Errorf("%s names the file %q: want a plain name of a file in %[1]s.dir, or its path", table, name)
		}
		if err := remote.CheckWord("a file of "+table, name); err != nil {
			return err
		}
	}

	if c.Owner != "" {
		if err := remote.CheckWord(table+".owner", c.Owner); err != nil {
			return err
		}
	}
	return remote.CheckWord(table+".dir", c.Dir)
}

// served sets the addresses at which each node serves its certificates. Without tls.served, it uses
// the address of the probe "ready" or "incarnation", or a profile's value "url", if that is an https URL.
func (p *problems) served(c *Config, s *TLSSettings) {
	for i := range c.members {
		m := &c.members[i]
		if s == nil || s.Served == nil {
			m.served = c.addressOfHTTPSProbe(m)
			continue
		}
		for _, text := range s.Served {
			address, err := servedAddress(text, m.vars)
			if err != nil {
				p.add("tls.served", fmt.Errorf("%w, for node %s", err, m.id))
				return
			}
			m.served = append(m.served, address)
		}
	}
}

func (c *Config) addressOfHTTPSProbe(m *member) []*url.URL {
	texts := []string{c.ready.url, c.incarnation.url}
	if c.profile != nil {
		texts = append(texts, m.vars["url"])
	}
	for _, text := range texts {
		address, err := url.Parse(c.secrets.inURL(fill(text, m.vars)))
		if err == nil && address.Scheme == "https" {
			return []*url.URL{{Host: net.JoinHostPort(address.Hostname(), cmp.Or(address.Port(), "443"))}}
		}
	}
	return nil
}

func servedAddress(text string, vars map[string]string) (*url.URL, error) {
	if err := checkText(text, vars); err != nil {
		return nil, err
	}
	filled := fill(text, vars)
	if !strings.Contains(filled, "://") {
		filled = "//" + filled
	}
	address, err := url.Parse(filled)
	hasHostAndPort := err == nil && address.Hostname() != "" && address.Port() != ""
	if !hasHostAndPort || !slices.Contains([]string{"", "https", "postgres", "nats"}, address.Scheme) {
		return nil, fmt.Errorf("has %q: want HOST:PORT, postgres://HOST:PORT or nats://HOST:PORT", text)
	}
	return address, nil
}

// firstToExpire fetches the certificates that node m serves, and returns the one that expires first.
func (c *Cluster) firstToExpire(ctx context.Context, m *member) (*x509.Certificate, error) {
	ctx, cancel := context.WithTimeout(ctx, c.Config.probeLimit)
	defer cancel()
	own := c.clientCertificates()
	var first *x509.Certificate
	for _, address := range m.served {
		result, err := handshake.Try(ctx, address, own)
		if err != nil {
			return nil, errors.New(c.Config.secrets.hide(address.Host + ": " + err.Error()))
		}
		certificate := result.Chain[0]
		if first == nil || certificate.NotAfter.Before(first.NotAfter) {
			first = certificate
		}
	}
	return first, nil
}
