package harm

import (
	"context"
	"slices"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll"
)

// patience bounds the requests for a warning. It outlasts a roll's wait for a silent node.
const patience = 5 * time.Second

// WarnOfStop prints what a roll's checks say of the quorums without a node. It reports whether a quorum needs the node.
func WarnOfStop(ctx context.Context, notes shell.Notes, cl *client.Client, node string) (needed bool) {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	cluster := roll.Tidal{Client: cl}
	v, err := cluster.View(ctx)
	if err != nil {
		notes.Notef("warning: it is unknown whether a quorum needs node %s: %v", node, err)
		return false
	}
	for _, c := range roll.Checks(v, roll.Question{Nodes: []string{node}, AllowUnavailable: true}) {
		if c.Level != roll.OK && slices.Contains([]string{"meta-quorum", "table-quorum", "table-single"}, c.Name) {
			notes.Notef("warning: a quorum needs node %s: %s", node, c.Detail)
			needed = needed || c.Level == roll.Block
		}
	}
	return needed
}

// WarnOfLastIssuer warns if only the given nodes are live issuers of certificates.
func WarnOfLastIssuer(ctx context.Context, notes shell.Notes, cl *client.Client, nodes ...string) {
	r, _ := cl.Registry(ctx) // an older release has no issuers
	s, _ := cl.Status(ctx)   // the change reports a cluster that does not answer
	live := slices.DeleteFunc(s.Members, func(m api.Member) bool { return !m.Live || !authority.IsIssuer(&r, m.Node) })
	stays := func(m api.Member) bool { return !slices.Contains(nodes, m.Node) }
	if len(live) > 0 && !slices.ContainsFunc(live, stays) {
		notes.Notef("warning: no other issuer is live: no certificate is renewed until an issuer returns, or until `tidal certs issuer add NODE`")
	}
}
