package roll

import (
	"fmt"
	"net"

	"tidal/node/config"
	"tidal/roll"
)

// rebootStall is the default of --stall for the presets that reboot.
const rebootStall = "15m"

func reboots(o roll.Options) bool {
	return o.Driver == roll.DriverExec && (o.Command == roll.Preset("reboot-ssh") || o.Command == roll.Preset("patch-ssh"))
}

// checkHosts blocks the reboot of a machine that has a second node.
func checkHosts(v *roll.View, rebooted []roll.Node) roll.Check {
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
	return roll.Check{Name: "hosts", Level: roll.OK, Detail: "no two nodes have the same host"}
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(config.HostPort(address)) // a member's address is valid
	if net.ParseIP(host).IsLoopback() {
		return "localhost"
	}
	return host
}
