package roll

import (
	"context"
	"fmt"
	"net"
	"slices"

	"tidal/node/config"
	"tidal/roll"
)

// rebootStall is the default of --stall for the presets that reboot.
const rebootStall = "15m"

func reboots(o roll.Options) bool {
	preset := o.PresetName()
	return o.Driver == roll.DriverExec && (preset == roll.PresetReboot || preset == roll.PresetPatch)
}

// checkHosts blocks the reboot of a machine that has a second node, or that runs the roll itself.
func checkHosts(v *roll.View, rebooted []roll.Node, isOwnHost func(host string) bool) roll.Check {
	for _, n := range rebooted {
		for _, other := range v.Nodes {
			if other.ID != n.ID && hostOf(other.Address) == hostOf(n.Address) {
				return roll.Check{
					Name: "hosts", Level: roll.Block, Detail: fmt.Sprintf("a reboot of %s would stop the nodes %s and %s", hostOf(n.Address), n.ID, other.ID),
					Hint: "give each node a machine of its own",
				}
			}
		}
	}
	for _, n := range rebooted {
		if isOwnHost(hostOf(n.Address)) {
			return roll.Check{
				Name:   "hosts",
				Level:  roll.Block,
				Detail: fmt.Sprintf("this command runs on the machine of node %s, so the reboot of that node would end the roll", n.ID),
				Hint:   "run the roll on another machine, or add --skip " + n.ID,
			}
		}
	}
	return roll.Check{Name: "hosts", Level: roll.OK, Detail: "each node has a host of its own, which is not this machine"}
}

// isThisMachine reports whether a host leads to one of this machine's network interfaces. A name that
// cannot be resolved counts as another machine, because it may be known only to ssh.
func isThisMachine(ctx context.Context, host string) bool {
	hostAddresses, err := net.DefaultResolver.LookupIP(ctx, "ip", host)
	if err != nil {
		return false
	}
	// Debian resolves the machine's own name to 127.0.1.1, which no interface lists.
	if slices.ContainsFunc(hostAddresses, net.IP.IsLoopback) {
		return true
	}
	ownAddresses, err := net.InterfaceAddrs()
	if err != nil {
		return false
	}
	return slices.ContainsFunc(ownAddresses, func(own net.Addr) bool {
		network, isIP := own.(*net.IPNet)
		return isIP && slices.ContainsFunc(hostAddresses, network.IP.Equal)
	})
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(config.HostPort(address)) // a member's address is valid
	if net.ParseIP(host).IsLoopback() {
		return "localhost"
	}
	return host
}
