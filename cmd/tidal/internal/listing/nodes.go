package listing

import (
	"cmp"
	"strconv"

	"tidal/node/api"
	"tidal/node/kit/phrase"
	"tidal/roll/await"
	"tidal/roll/monitor"
)

// NodeRow returns a node's cells: node, state, tables, meta, address, zone, version, incarnation.
func NodeRow(n *monitor.Node) []string {
	var l api.Lease
	incarnation := ""
	if n.Lease != nil {
		l = *n.Lease
		incarnation = l.Incarnation.String()
	}
	meta := await.MetaRole(n.Voter)
	if n.Leads {
		meta = "leader"
	}
	address := l.Address
	if address == "" {
		address = n.Address
	}
	return []string{
		n.Member.Node, string(n.State), strconv.Itoa(n.Owned), meta, phrase.OrDash(address), phrase.OrDash(cmp.Or(l.Zone, n.Zone)), phrase.OrDash(l.Version), phrase.OrDash(incarnation),
	}
}
