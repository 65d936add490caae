package config

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/clip"
	"tidal/node/kit/duration"
)

// KeyError is a problem with one configuration key.
type KeyError struct {
	Key  string // the key's name, or a position in the file
	Text string
	Hint string // It is part of the message, because one file can have several problems.
	// Unknown means that there is no such key. It is misspelt, or it belongs to a later release.
	Unknown bool
}

// Error returns "KEY: TEXT (HINT)".
func (p *KeyError) Error() string {
	s := p.Key + ": " + p.Text
	if p.Hint != "" {
		s += " (" + p.Hint + ")"
	}
	return s
}

// Validate returns nil if a node can start with the configuration, and otherwise a *KeyError per problem, joined.
func (c Config) Validate() error { return (&Effective{Config: c}).Validate() }

// Validate is like Config.Validate, but also names the environment variable that supplied an invalid value, which is
// otherwise hard to find.
func (e *Effective) Validate() error {
	v := &validator{c: e.Config, origin: e.Origin}
	v.node()
	v.disk()
	v.members()
	v.joins()
	v.addresses()
	v.tls()
	v.metrics()
	v.optionalDuration("etcd.progress_interval", v.c.Etcd.ProgressInterval, leastProgress)
	v.optionalDuration("log.slow_request", v.c.Log.SlowRequest, leastSlow)
	if more := len(v.problems) - maxProblems; more > 0 {
		v.problems = append(v.problems[:maxProblems], fmt.Errorf("and %d more", more))
	}
	return errors.Join(v.problems...)
}

// maxProblems is the number of problems that Validate names.
const maxProblems = 20

type validator struct {
	c        Config
	origin   map[string]string
	problems []error
}

func (v *validator) add(key, hint, format string, args ...any) {
	text := clip.Marked(fmt.Sprintf(format, args...), maxProblem)
	if variable, ok := strings.CutPrefix(v.origin[key], fromEnvironment); ok {
		text += ", from the environment variable " + variable
	}
	v.problems = append(v.problems, &KeyError{Key: key, Text: text, Hint: hint})
}

// maxClusterName is the maximum length of a cluster name in certificates.
const maxClusterName = 32

// word checks a value that has the form of a node id and up to limit bytes.
func (v *validator) word(key, value string, limit int, hint string) {
	if value == "" {
		v.add(key, hint, "it is missing")
	} else if api.CheckNode(value) != nil || len(value) > limit {
		v.add(key, hint, "%q is not of the form [a-z0-9][a-z0-9-]{0,%d}", value, limit-1)
	}
}

func (v *validator) node() {
	n := v.c.Node
	v.word("node.id", n.ID, api.MaxNode, "a short name that this node keeps, as a or db-1")
	v.word("cluster.name", v.c.Cluster.Name, maxClusterName, "the name given to `tidal certs gen --cluster`")
	if strings.HasSuffix(v.c.Cluster.Name, "-") {
		v.add("cluster.name", "as prod-1", "%q ends in a hyphen, which certificates cannot carry", v.c.Cluster.Name)
	}
	if n.Data == "" {
		v.add("node.data", "a directory of its own, as /var/lib/tidal", "it is missing")
	}
	if err := api.CheckZone(n.Zone); err != nil && n.Zone != "" {
		v.add("node.zone", "as z1", "%s", api.AsError(err).Message)
	}
	if err := checkListen(n.Listen); err != nil {
		v.add("node.listen", fmt.Sprintf("as 0.0.0.0:%d or [::]:%d", DefaultPort, DefaultPort), "%q %v", n.Listen, err)
	}
	if _, err := ParseDelay(n.DrainDelay); err != nil && n.DrainDelay != "" {
		v.add("node.drain_delay", duration.Units, "%v", err)
	}
}

func (v *validator) disk() {
	d := v.c.Disk
	for _, x := range []struct{ key, value string }{{"disk.ballast", d.Ballast}, {"disk.reserve", d.Reserve}} {
		if _, err := sizeOf(x.value, 0, 0); err != nil {
			v.add(x.key, "as auto, 512MiB, 1.5GB or 5%", "%v", err)
		}
	}
	const cache, hint = "disk.cache", "as 64MiB or 2GiB"
	switch size, err := ParseSize(d.Cache); {
	case d.Cache == "":
	case err != nil:
		v.add(cache, hint, "%v", err)
	case size < minCache:
		v.add(cache, hint, "%q is less than %dMiB", d.Cache, minCache>>20)
	}
}

func (v *validator) members() {
	const key = "cluster.members"
	members := v.c.Cluster.Members
	switch n := len(members); {
	case n < MinMembers && len(v.c.Cluster.Join) > 0:
		return
	case n < MinMembers:
		v.add(key, "list the founding nodes, or use --single for a cluster of this node alone, or cluster.join for one that runs", "it is missing")
		return
	case n > MaxMembers:
		v.add(key, "found the cluster with 3 or 5 and add the others later", "%d nodes are listed: at most %d found a cluster", n, MaxMembers)
	}
	if _, ok := members[v.c.Node.ID]; !ok && v.c.Node.ID != "" && len(v.c.Cluster.Join) == 0 && v.c.Node.Advertise == "" {
		v.add(key, "a founder lists itself; a node that joins these members needs node.advertise", "this node, %q, is not listed", v.c.Node.ID)
	}
	by := map[string]string{}
	for _, id := range slices.Sorted(maps.Keys(members)) {
		if api.CheckNode(id) != nil {
			v.add(key, "as a or db-1", "node id %q is not of the form [a-z0-9][a-z0-9-]{0,%d}", id, api.MaxNode-1)
		}
		address := HostPort(members[id])
		if other, twice := by[address]; twice {
			v.add(key, "each node has an address of its own", "%s and %s have the same address %s", other, id, members[id])
		}
		by[address] = id
	}
}

// joins checks cluster.join.
func (v *validator) joins() {
	urls := v.c.Cluster.Join
	seen := map[string]bool{}
	for _, address := range urls {
		v.url("cluster.join", "", address)
		if seen[address] {
			v.add("cluster.join", "list each address once", "%s is named twice", address)
		}
		seen[address] = true
		if own := v.c.Node.Advertise; own != "" && HostPort(address) == HostPort(own) {
			v.add("cluster.join", "name other nodes, which are members already", "%s is this node's own address", address)
		}
	}
	if len(urls) > 0 && v.c.Node.Advertise == "" {
		v.add("node.advertise", "the URL under which the members reach this node", "it is missing, and cluster.join is set")
	}
}

// addresses checks the member URLs and node.advertise.
func (v *validator) addresses() {
	for _, id := range slices.Sorted(maps.Keys(v.c.Cluster.Members)) {
		v.url("cluster.members", id+" = ", v.c.Cluster.Members[id])
	}
	own := v.c.Node.Advertise
	if own == "" || own == v.c.Cluster.Members[v.c.Node.ID] {
		return
	}
	v.url("node.advertise", "", own)
	for _, id := range slices.Sorted(maps.Keys(v.c.Cluster.Members)) {
		if id != v.c.Node.ID && HostPort(own) == HostPort(v.c.Cluster.Members[id]) {
			v.add("node.advertise", "give the address of this node", "%s is the address of member %s", own, id)
		}
	}
}

func (v *validator) url(key, label, value string) {
	if err := v.c.checkURL(value); err != nil {
		v.add(key, fmt.Sprintf("as %s://node-a:%d", v.c.Scheme(), DefaultPort), "%s%q %v", label, value, err)
	}
}

func (v *validator) tls() {
	t := v.c.TLS
	if t.Dir != "" && t == (TLS{Dir: t.Dir}) {
		return // a node that has joined with a token
	}
	if !v.c.Plaintext() {
		for _, f := range []struct{ key, value string }{{"tls.ca", t.CA}, {"tls.cert", t.Cert}, {"tls.key", t.Key}} {
			if f.value == "" {
				v.add(f.key, "[tls] needs ca, cert and key, as `tidal certs gen` makes them", "it is missing")
			}
		}
		return
	}
	if reason := v.whyTLS(); reason != "" {
		v.add("tls", "make certificates with `tidal certs gen` and name them in [tls]; plaintext is for trying out on http://127.0.0.1",
			"it is missing, and %s", reason)
	}
}

// whyTLS returns the reason why the configuration requires TLS, or "".
func (v *validator) whyTLS() string {
	if listen := v.c.Node.Listen; checkListen(listen) == nil && !loopback(listen) {
		return fmt.Sprintf("node.listen = %q is open to other machines", listen)
	}
	urls := maps.Clone(v.c.Cluster.Members)
	if urls == nil {
		urls = map[string]string{}
	}
	for i, address := range v.c.Cluster.Join {
		urls[fmt.Sprintf("cluster.join[%d]", i)] = address
	}
	if v.c.Node.Advertise != "" {
		urls["node.advertise"] = v.c.Node.Advertise
	}
	for _, of := range slices.Sorted(maps.Keys(urls)) {
		switch address := urls[of]; {
		case strings.HasPrefix(address, "https://"):
			return fmt.Sprintf("%s = %q is https", of, address)
		case v.c.checkURL(address) == nil && !loopback(address):
			return fmt.Sprintf("%s = %q is not on loopback", of, address)
		}
	}
	return ""
}

// checkListen validates a listen address.
func checkListen(address string) error {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return errors.New("is not of the form HOST:PORT")
	}
	if err := checkPort(port); err != nil {
		return err
	}
	if host == "" {
		return nil
	}
	return checkHost(host)
}

// checkURL validates a node's advertised URL.
func (c Config) checkURL(value string) error {
	u, err := url.Parse(value)
	switch {
	case err != nil:
		return errors.New("is not a URL")
	case u.Scheme == "" || u.Host == "":
		return fmt.Errorf("is not of the form %s://HOST:PORT", c.Scheme())
	case u.Scheme != "https" && (u.Scheme != "http" || !c.Plaintext()):
		return errors.New("is not https")
	case u.User != nil || u.RawQuery != "" || u.ForceQuery || u.Fragment != "" || u.Path != "":
		return errors.New("has more than scheme, host and port")
	case u.Port() == "":
		return errors.New("has no port")
	}
	if err := checkPort(u.Port()); err != nil {
		return err
	}
	if strings.Contains(u.Host, "%") || strings.Contains(u.Hostname(), "%") {
		return errors.New("has an IPv6 zone, which means nothing on another machine")
	}
	if ip, err := netip.ParseAddr(u.Hostname()); err == nil && ip.Unmap().IsUnspecified() {
		return errors.New("is a wildcard address, which other nodes cannot dial")
	}
	return checkHost(u.Hostname())
}

func checkPort(port string) error {
	n, err := strconv.ParseUint(port, 10, 16)
	if err != nil || n == 0 {
		return fmt.Errorf("has port %q: want 1 to 65535", port)
	}
	return nil
}

// checkHost accepts IP addresses and DNS names.
func checkHost(host string) error {
	if _, err := netip.ParseAddr(host); err == nil {
		return nil
	}
	if len(host) > 253 {
		return errors.New("has a host name of more than 253 bytes")
	}
	numeric := true
	for label := range strings.SplitSeq(strings.TrimSuffix(host, "."), ".") {
		if label == "" || len(label) > 63 || strings.Trim(label, hostBytes) != "" || label[0] == '-' || label[len(label)-1] == '-' {
			return fmt.Errorf("has host %q, which is neither a DNS name nor an IP address", host)
		}
		numeric = numeric && strings.Trim(label, "0123456789") == ""
	}
	if numeric {
		// 10.0.0.256 would be looked up in the DNS and never found.
		return fmt.Errorf("has host %q, which is no IP address", host)
	}
	return nil
}

const hostBytes = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_"

func (v *validator) optionalDuration(key, text string, least time.Duration) {
	switch d, err := duration.Parse(text); {
	case text == "":
	case err != nil:
		v.add(key, duration.Units, "%q is not a duration", text)
	case d < least:
		v.add(key, duration.Units, "%q is less than %s", text, least)
	}
}
