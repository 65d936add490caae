package pki

import (
	"crypto/x509"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"tidal/node/kit/clip"
	"tidal/node/kit/fault"
	"tidal/pki/certrules"
)

// Name is one host name or address in a certificate.
type Name struct {
	// DNS is the host name in lower case, without a trailing dot. It is empty for an address.
	DNS string
	// IP is the address, and is zero for a host name. It is never an IPv4 address in IPv6 form.
	IP netip.Addr
	// Note is a warning if the name was normalized or is not portable.
	Note string
}

// String returns the name as certificates show it.
func (n Name) String() string {
	if n.DNS != "" {
		return n.DNS
	}
	return n.IP.String()
}

func (n Name) same(o Name) bool { return o.DNS == n.DNS && o.IP == n.IP }

// ParseName parses a host name, a wildcard name or an IP address. It accepts a DNS: or IP: prefix
// and brackets around an IPv6 address. Input that no peer could match (a port, a zone, a network, a
// wildcard that is not the whole first label) is an error of fault.Usage with a hint.
func ParseName(s string) (Name, error) {
	bare := s
	if kind, rest, ok := strings.Cut(s, ":"); ok {
		switch strings.ToLower(kind) {
		case "dns", "ip":
			bare = rest
		case "uri", "email", "http", "https":
			return Name{}, usage("give the host alone, as in node-a.example.com", "name %q is a %s, not a host name or an IP address", clip.Input(s), strings.ToUpper(kind))
		}
	}

	if err := checkShape(s, bare); err != nil {
		return Name{}, err
	}

	if in, ok := strings.CutPrefix(bare, "["); ok {
		in, ok = strings.CutSuffix(in, "]")
		if ok && strings.Contains(in, ":") {
			bare = in
		}
	}
	if ip, err := netip.ParseAddr(bare); err == nil {
		return addressName(s, ip)
	}

	if err := checkNotAddress(s, bare); err != nil {
		return Name{}, err
	}
	return hostName(s, bare)
}

// checkShape rejects empty names and characters that no host name or address can contain.
func checkShape(s, bare string) error {
	switch {
	case bare == "":
		return usage("name a host, as in node-a.example.com or 10.0.0.1", "name %q is empty", clip.Input(s))
	case strings.ContainsFunc(bare, func(r rune) bool { return r <= ' ' || r == 0x7f }):
		return usage("remove the blank", "name %q holds a blank or a control character", clip.Input(s))
	case strings.ContainsFunc(bare, func(r rune) bool { return r > 0x7f }):
		return usage("give its ASCII form, which begins with xn--", "name %q is not ASCII", clip.Input(s))
	case strings.Contains(bare, "%"):
		return usage("give the address that other machines use", "name %q has a zone, which means something on one machine only", clip.Input(s))
	}
	return nil
}

func addressName(s string, ip netip.Addr) (Name, error) {
	n := Name{IP: ip.Unmap()}
	if ip.Is4In6() {
		n.Note = fmt.Sprintf("%s is written as %s", s, n.IP)
	}
	switch {
	case n.IP.IsUnspecified():
		return Name{}, usage("give the address that other machines dial", "name %q is every address of a machine, and no certificate matches that", clip.Input(s))
	case n.IP.IsMulticast():
		return Name{}, usage("give the address of one machine", "name %q is a multicast address", clip.Input(s))
	case n.IP.Is6() && n.IP.IsLinkLocalUnicast():
		return Name{}, usage("give an address that needs no zone", "name %q is a link-local address, which is only reached with a zone, and no certificate matches that", clip.Input(s))
	}
	return n, nil
}

// checkNotAddress rejects networks, malformed addresses, and names with a port.
func checkNotAddress(s, bare string) error {
	if _, err := netip.ParsePrefix(bare); err == nil {
		return usage("name each address", "name %q is a network, and certificates name single addresses", clip.Input(s))
	}
	if host, port, err := net.SplitHostPort(bare); err == nil && host != "" {
		return usage(fmt.Sprintf("give %s alone", clip.Input(host)), "name %q has a port (%s), and certificates are for all ports of a name", clip.Input(s), clip.Input(port))
	}
	if strings.ContainsAny(bare, ":[]") {
		return usage("an IPv6 address looks like 2001:db8::1", "name %q is neither a host name nor an IP address", clip.Input(s))
	}
	labels := strings.Split(strings.TrimSuffix(bare, "."), ".")
	last := labels[len(labels)-1]
	if strings.Trim(last, "0123456789") == "" && last != "" {
		return usage("an IPv4 address has four numbers without leading zeros, as in 10.0.0.1",
			"name %q is not a valid IPv4 address", clip.Input(s))
	}
	return nil
}

func hostName(s, bare string) (Name, error) {
	n := Name{DNS: strings.ToLower(strings.TrimSuffix(bare, "."))}
	switch {
	case strings.HasSuffix(bare, "."):
		n.Note = s + " is written without the dot at its end"
	case strings.Contains(bare, "_"):
		n.Note = s + " has an underscore, which some clients refuse in host names"
	}
	if len(n.DNS) > 253 {
		return Name{}, usage("", "name %q has %d bytes, and a host name has at most 253", clip.Input(s), len(n.DNS))
	}
	labels := strings.Split(n.DNS, ".")
	if labels[0] == "*" {
		if len(labels) < 3 || slices.Contains(labels[1:], "*") {
			return Name{}, usage("a wildcard stands once, in front of at least two labels, as in *.tidal.example.com",
				"name %q has a wildcard that not every client matches", clip.Input(s))
		}
		labels = labels[1:]
	}
	for _, l := range labels {
		if err := checkLabel(s, l); err != nil {
			return Name{}, err
		}
	}
	return n, nil
}

func checkLabel(s, l string) error {
	switch {
	case l == "":
		return usage("remove the dot", "name %q has an empty label", clip.Input(s))
	case strings.Contains(l, "*"):
		return usage("a wildcard is the whole first label, as in *.tidal.example.com", "name %q has a wildcard inside or behind a label", clip.Input(s))
	case len(l) > 63:
		return usage("", "name %q has a label of %d bytes, and the limit is 63", clip.Input(s), len(l))
	case l[0] == '-' || l[len(l)-1] == '-':
		return usage("", "name %q has a label that begins or ends with a hyphen", clip.Input(s))
	}
	for i := range len(l) {
		if !wordOK("0"+l[i:i+1], 2, "-_") {
			return usage("host names have letters, digits, hyphens and dots", "name %q holds the character %q", clip.Input(s), l[i])
		}
	}
	return nil
}

// parseNames parses names and drops duplicates.
func parseNames(in []string) ([]Name, error) {
	var out []Name
	for _, s := range in {
		n, err := ParseName(s)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(out, n.same) {
			out = append(out, n)
		}
	}
	return out, nil
}

// StatefulSet describes the pods of a Kubernetes StatefulSet.
type StatefulSet struct {
	Name      string // the set's name; its pods are NAME-0, NAME-1, …
	Service   string // the headless service that gives the pods their names
	Namespace string
	Domain    string // the Kubernetes cluster's domain, by default cluster.local
	Nodes     int    // number of pods that get a certificate
}

// Expand returns one Node for each pod, each with its own identity. A pod can dial the service as
// SERVICE.NAMESPACE, with .svc appended, or with .svc.DOMAIN appended. Every node gets the
// service's names and a wildcard under each of these three forms, so the names also cover pods that
// are added later.
func (s StatefulSet) Expand() ([]Node, error) {
	domain := s.Domain
	if domain == "" {
		domain = "cluster.local"
	}
	for _, l := range [][2]string{{"statefulset", s.Name}, {"service", s.Service}, {"namespace", s.Namespace}} {
		if !isLabel(l[1]) {
			return nil, usage("use the name that Kubernetes has for it", "%s %q is not a valid Kubernetes name: lower-case letters, digits and hyphens", l[0], clip.Input(l[1]))
		}
	}
	if d, err := ParseName(domain); err != nil || d.DNS == "" || strings.Contains(d.DNS, "*") {
		return nil, usage("it is cluster.local unless the cluster was set up with another", "cluster domain %q is not a domain", clip.Input(domain))
	}
	if s.Nodes < 1 || s.Nodes > maxNodes {
		return nil, usage("give the number of pods with --nodes", "the number of nodes is %d, and 1 to %d can be made at once", s.Nodes, maxNodes)
	}

	short := s.Service + "." + s.Namespace
	forms := []string{short + ".svc." + domain, short + ".svc"}
	within := []string{s.Namespace + ".svc." + domain, s.Namespace + ".svc", s.Service}
	// Skip the form SERVICE.NAMESPACE if the namespace is a number, because a host name's last
	// label must not be numeric.
	if strings.Trim(s.Namespace, "0123456789") != "" {
		forms = append(forms, short)
		within = append(within, short)
	}

	var names []string
	for _, form := range forms {
		names = append(names, "*."+form, form)
	}
	names = append(names, s.Service)

	var nodes []Node
	for i := range s.Nodes {
		nodes = append(nodes, Node{ID: fmt.Sprintf("%s-%d", s.Name, i), Names: names, Within: within})
	}
	return nodes, nil
}

// ParseNodes reads nodes of the form ID[=NAME-OR-IP,…].
func ParseNodes(flags []string) ([]Node, error) {
	var nodes []Node
	for _, s := range flags {
		id, names, ok := strings.Cut(s, "=")
		n := Node{ID: id}
		if ok {
			if names == "" {
				return nil, fault.WithHint(fault.Usagef("node %s has no name or address after the =", s), "write "+id+"=NAME-OR-IP, or "+id+" for this machine alone")
			}
			n.Names = strings.Split(names, ",")
		}
		nodes = append(nodes, n)
	}
	return nodes, nil
}

// ParseClients reads clients of the form NAME=ROLE.
func ParseClients(words []string) ([]Client, error) {
	var clients []Client
	for _, s := range words {
		name, role, ok := strings.Cut(s, "=")
		if !ok {
			return nil, fault.WithHint(fault.Usagef("client %s has no role", s), "write it as "+s+"=writer; the roles are "+strings.Join(Roles(), ", "))
		}
		clients = append(clients, Client{Name: name, Role: role})
	}
	return clients, nil
}

// AddWildcard changes the plan so that all nodes share one certificate, and adds wildcard to that
// certificate's names.
func (p *Plan) AddWildcard(wildcard string) error {
	if !strings.HasPrefix(wildcard, "*.") {
		return fault.WithHint(fault.Usagef("certs gen: the wildcard %q does not begin with *.", wildcard), "write it in quotes, as in --wildcard '*.db.example.com'")
	}
	pattern, err := ParseName(wildcard)
	if err != nil {
		return err
	}
	if len(p.Nodes) == 0 {
		p.Nodes = []Node{{ID: "any"}} // a placeholder, since a shared certificate names no node
	}
	p.SharedLeaf = true
	for i, n := range p.Nodes {
		// Drop the names that the wildcard covers, so that an existing certificate need not list them.
		others := slices.DeleteFunc(slices.Clone(n.Names), func(text string) bool {
			name, err := ParseName(text)
			_, domain, _ := strings.Cut(name.DNS, ".")
			return err == nil && "*."+domain == pattern.DNS
		})
		p.Nodes[i].Names = append(others, wildcard)
	}
	return nil
}

// ReadCert returns the first leaf certificate in a file, or the first certificate if all are CAs.
func ReadCert(path string) (*x509.Certificate, error) {
	certs, err := ReadCerts(path)
	if err != nil {
		return nil, err
	}
	return firstLeaf(certs), nil
}

// firstLeaf returns the first certificate that is not a CA, or else certs[0].
func firstLeaf(certs []*x509.Certificate) *x509.Certificate {
	for _, c := range certs {
		if !c.IsCA {
			return c
		}
	}
	return certs[0]
}

// Coverage is the result of matching a name against a certificate.
type Coverage struct {
	Name   string   `json:"name"` // in normalized form
	Covers bool     `json:"covers"`
	By     string   `json:"by,omitempty"`  // the certificate's matching name
	Why    string   `json:"why,omitempty"` // the reason if no name matches
	Names  []string `json:"names"`         // all names in the certificate
}

// Covers checks whether both Go and OpenSSL accept the certificate for a host name or address,
// given without a port.
func Covers(c *x509.Certificate, name string) (Coverage, error) {
	n, err := ParseName(name)
	if err != nil {
		return Coverage{}, err
	}
	if strings.HasPrefix(n.DNS, "*") {
		return Coverage{}, usage("give a concrete host name, as in tidal-7"+n.DNS[1:], "name %q is a wildcard, which clients cannot dial", clip.Input(name))
	}

	out := Coverage{Name: n.String(), Names: certrules.NamesOf(c)}
	for _, have := range out.Names {
		got, err := ParseName(have)
		if err != nil || got.String() != strings.ToLower(have) {
			// Skip names that are invalid or not normalized, because TLS clients differ in how they
			// match them.
			continue
		}
		matchesAddress := got.DNS == "" && n.DNS == "" && got.IP == n.IP
		matchesHost := got.DNS != "" && n.DNS != "" && matches(got.DNS, n.DNS)
		if matchesAddress || matchesHost {
			out.Covers = true
			out.By = have
			return out, nil
		}
	}

	out.Why = whyNotCovered(c, n, out.Names)
	return out, nil
}

func matches(pattern, host string) bool {
	if rest, wild := strings.CutPrefix(pattern, "*."); wild {
		_, parent, _ := strings.Cut(host, ".")
		return parent == rest
	}
	return pattern == host
}

func whyNotCovered(c *x509.Certificate, n Name, names []string) string {
	for _, have := range names {
		rest, wild := strings.CutPrefix(strings.ToLower(have), "*.")
		switch {
		case wild && n.DNS == rest:
			return fmt.Sprintf("%s covers the names below %s, and not %s itself", have, rest, rest)
		case wild && strings.HasSuffix(n.DNS, "."+rest):
			return fmt.Sprintf("%s covers one label before %s, and %s has more", have, rest, n.DNS)
		case n.DNS != "" && strings.HasPrefix(strings.ToLower(have), n.DNS+"."):
			return fmt.Sprintf("it has %s: the short form %s is another name", have, n.DNS)
		case n.DNS != "" && strings.HasPrefix(n.DNS, strings.ToLower(have)+"."):
			return fmt.Sprintf("it has the short form %s: the long form %s is another name", have, n.DNS)
		}
	}
	switch {
	case len(names) == 0 && c.Subject.CommonName != "":
		return fmt.Sprintf("it names no host at all; the common name %q is ignored by every client", clip.Input(c.Subject.CommonName))
	case len(names) == 0:
		return "it names no host at all: it is not for serving"
	case n.DNS == "":
		return "the address is not among its names: " + strings.Join(names, ", ")
	}
	return "none of its names matches: " + strings.Join(names, ", ")
}
