package meta

import (
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Every command that can revoke a key or retire an issuer passes one guard. It compares the state before and after the
// command, so it also holds for a path that nobody has thought of.

// executeGuarded is execute, but refuses a command that would take away what the cluster needs.
func (d *draft) executeGuarded(c *wire.MetaCommand) wire.MetaAnswer {
	if !d.guards(c) {
		return d.execute(c)
	}
	before := *d
	a := d.execute(c)
	if a.Code != "" || len(d.changes) == 0 {
		return a
	}
	if d.tracksKeys() {
		d.condemnSharedKeys()
		d.enforceDeferred()
	}
	if why := d.lossSince(&before.View); why != "" {
		*d = before
		return conflict("%s", why)
	}
	return a
}

// guards reports whether a command passes the guard.
func (v *View) guards(c *wire.MetaCommand) bool {
	switch c.Kind {
	case wire.MetaRemoveNodes:
		return true
	case wire.MetaRegistry:
		return v.tracksKeys() || c.Registry.Action == wire.RegistryRetire
	case wire.MetaRevoke, wire.MetaRevokeKey, wire.MetaKeys, wire.MetaForgetNodes:
		return v.tracksKeys()
	default:
		return false
	}
}

// lossSince says what the cluster had before and cannot do without, or returns "".
func (v *View) lossSince(before *View) string {
	if before.keepsQuorum() && !v.keepsQuorum() {
		return fmt.Sprintf("the cluster would lose its quorum, with the certificates of %s revoked: give one node at a time a new key",
			joinNames(v.cutOffVoters()))
	}
	if had := before.ReachableSigners(); len(had) > 0 && len(v.ReachableSigners()) == 0 {
		return noIssuerWithout(had)
	}
	return ""
}

func noIssuerWithout(nodes []string) string {
	return fmt.Sprintf("no issuer of certificates would remain without %s: run `tidal certs issuer add NODE` first", joinNames(nodes))
}

// ReachableSigners returns the signers that are not cut off.
func (v *View) ReachableSigners() []string { return slices.DeleteFunc(v.Signers(), v.CutOff) }

func (v *View) cutOffVoters() (nodes []string) {
	for _, m := range v.Members {
		if m.Voter && v.CutOff(m.Node) {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// keepsQuorum reports whether a majority of the metadata's voters is not cut off.
func (v *View) keepsQuorum() bool {
	voters := 0
	for _, m := range v.Members {
		if m.Voter {
			voters++
		}
	}
	return voters-len(v.cutOffVoters()) > voters/2
}

// maxFading is the number of fading revocations from which clients get no tokens. Forgetting a key is never refused.
const maxFading = 2 * api.MaxRevoked

// whyNoToken says why the token of a node, or of a client for "", would lead to no certificate or to a loss. It returns
// "" for a token that can be redeemed.
func (v *View) whyNoToken(node string) string {
	if !v.tracksKeys() {
		return ""
	}
	switch signers := v.ReachableSigners(); {
	case len(signers) == 0:
		return "the cluster has no issuer of certificates: run `tidal certs issuer add NODE` first"
	case len(signers) == 1 && signers[0] == node:
		return noIssuerWithout(signers)
	case node == "" && v.countRevoked(true) >= maxFading:
		return fmt.Sprintf("%d keys of clients were revoked within their lifetime, which is the limit: wait until they end, and give short-lived clients a shorter --cert-ttl", maxFading)
	}
	return ""
}
