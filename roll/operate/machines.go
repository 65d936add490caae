package operate

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/recipe"
)

// machines maps hosts to their IP addresses, to tell whether two addresses lead to the same
// machine. This is needed because one cluster may list a machine by its name, and another by its IP
// address. A name that cannot be resolved is no error, since it may be known only to ssh. It then
// matches only the same name.
type machines map[string][]net.IP

// resolve looks up the IP addresses for each of the given URLs or hosts, and stores them in m.
func (m machines) resolve(ctx context.Context, addresses []string) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	found := make([][]net.IP, len(addresses))
	var lookups sync.WaitGroup
	for i, address := range addresses {
		lookups.Go(func() { found[i], _ = net.DefaultResolver.LookupIP(ctx, "ip", hostOf(address)) })
	}
	lookups.Wait()
	for i, address := range addresses {
		m[hostOf(address)] = append(m[hostOf(address)], found[i]...)
	}
}

func (m machines) same(address, other string) bool {
	otherIPs := m[hostOf(other)]
	isShared := func(ip net.IP) bool { return slices.ContainsFunc(otherIPs, ip.Equal) }
	return hostOf(address) == hostOf(other) || slices.ContainsFunc(m[hostOf(address)], isShared)
}

// isThisMachine reports whether an address leads to one of this machine's network interfaces.
func (m machines) isThisMachine(address string) bool {
	ips := m[hostOf(address)]
	// Debian resolves the machine's own name to 127.0.1.1, which no interface lists.
	if slices.ContainsFunc(ips, net.IP.IsLoopback) {
		return true
	}
	ownAddresses, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	return slices.ContainsFunc(ownAddresses, func(own net.Addr) bool {
		network, isIP := own.(*net.IPNet)
		return isIP && slices.ContainsFunc(ips, network.IP.Equal)
	})
}

// markSharedMachines sets Node.Machine for the nodes of v that share their machine with another one, if
// the roll reboots machines and the profile can stop several nodes together.
func markSharedMachines(ctx context.Context, conf *recipe.Config, v *clusterview.View, o plans.Options) {
	if !o.Reboots() || !conf.SharesMachines() {
		return
	}

	m := machines{}
	m.resolve(ctx, addressesOf(v))
	for i := range v.Nodes {
		n := &v.Nodes[i]
		first := slices.IndexFunc(v.Nodes, func(other clusterview.Node) bool { return m.same(other.Address, n.Address) })
		if first < i {
			v.Nodes[first].Machine = cmp.Or(v.Nodes[first].Machine, hostOf(v.Nodes[first].Address))
			n.Machine = v.Nodes[first].Machine
		}
	}
}

// checkHosts blocks the reboot of a machine that runs the roll itself, or that has a second node which the
// plan does not stop with the first.
func (m machines) checkHosts(v *clusterview.View, rebooted []clusterview.Node) checks.Check {
	detail := "each node has a host of its own, which is not this machine"
	for _, n := range rebooted {
		for _, other := range v.Nodes {
			if other.ID == n.ID || !m.same(other.Address, n.Address) {
				continue
			}
			mayStopTogether := n.Machine != "" && n.Machine == other.Machine
			isRebooted := slices.ContainsFunc(rebooted, func(x clusterview.Node) bool { return x.ID == other.ID })
			if mayStopTogether && isRebooted {
				detail = "the nodes of each host stop together, and no host is this machine"
				continue
			}

			hint := "give each node a machine of its own"
			if mayStopTogether {
				hint = "name all nodes of a machine with --only, or all with --skip"
			}
			return checks.Check{
				Name:   checks.Hosts,
				Level:  checks.Block,
				Detail: fmt.Sprintf("a reboot of %s would stop the nodes %s and %s", hostOf(n.Address), n.ID, other.ID),
				Hint:   hint,
			}
		}
	}
	for _, n := range rebooted {
		if m.isThisMachine(n.Address) {
			return checks.Check{
				Name:   checks.Hosts,
				Level:  checks.Block,
				Detail: fmt.Sprintf("this command runs on the machine of node %s, so the reboot of that node would end the roll", n.ID),
				Hint:   "run the roll on another machine, or add --skip " + n.ID,
			}
		}
	}
	return checks.Check{Name: checks.Hosts, Level: checks.OK, Detail: detail}
}

// hostOf returns the host of a tidal node's URL, or of a recipe's host, which may begin with USER@.
func hostOf(address string) string {
	host := address[strings.LastIndexByte(address, '@')+1:]
	if parsed, err := url.Parse(address); err == nil && parsed.Hostname() != "" {
		host = parsed.Hostname()
	} else if withoutPort, _, noPort := net.SplitHostPort(host); noPort == nil {
		host = withoutPort
	}
	if net.ParseIP(host).IsLoopback() {
		return "localhost"
	}
	return strings.ToLower(host)
}

func addressesOf(v *clusterview.View) []string {
	addresses := make([]string, len(v.Nodes))
	for i := range v.Nodes {
		addresses[i] = v.Nodes[i].Address
	}
	return addresses
}
