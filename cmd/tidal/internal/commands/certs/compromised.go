package certs

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

// issuerRevoke implements `certs issuer remove --compromised`, which is used, for example, after a
// node's disk was stolen. It revokes both the key with which the node signs certificates and the
// node's own TLS key.
func (a *app) issuerRevoke(c *cli.Context, dir string) error {
	ctx := c.Context
	node, cl, err := a.connectForNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()

	d, _, err := authority.EditTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	issuers, own := d.KeysOf(node)
	if len(issuers)+len(own) == 0 {
		return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("node %s has no key that is not revoked", node)), "`tidal certs issuer list` lists the issuers")
	}

	if err = refuseLossOfQuorum(ctx, cl, node, d.Registry.CutOff); err != nil {
		return err
	}
	impact.WarnOfStop(ctx, a, cl, node)
	if err = a.Confirm(c, "The keys of node "+node+" are revoked permanently, and the node is cut off.", node); err != nil {
		return err
	}

	if err = a.evacuate(ctx, cl, dir, node, len(issuers) > 0); err != nil {
		return err
	}
	clients := clientsWith(ctx, cl, func(h api.Handshake) bool {
		return slices.ContainsFunc(issuers, func(key string) bool { return certrules.NamesIssuer(h.Issuer, key) })
	})
	if err = revokeStolen(ctx, cl, dir, node, slices.Concat(issuers, own)); err != nil {
		return err
	}

	a.Notef("the keys of node %s are revoked", node)
	if len(clients) > 0 {
		a.Notef("these clients have connected with a certificate that it signed, and are refused until they renew: %s", strings.Join(clients, ", "))
	}
	a.Notef("Next:\n"+
		"  1. Stop node %[1]s, and run `tidal node replace %[1]s`, which says whether other nodes have all of its tables.\n"+
		"  2. Erase its data directory and its tls.dir, and run `tidal node add %[1]s=HOST`. Without ssh, give the output of `tidal certs token node %[1]s` to `tidal join -`.\n"+
		"     To do without the node instead, run `tidal node remove %[1]s --dead`, which needs as many other nodes as a table has replicas.\n"+
		"  3. Run `tidal certs rotate --dir %[2]s`, because programs that only read bundle.crt do not see revocations.\n"+
		"  4. Look through `tidal certs enrolled` for keys that you did not enrol.", node, dir)
	authority.WarnOfFewIssuers(ctx, a, cl)
	return nil
}

// refuseLossOfQuorum returns an error if the metadata would lose its quorum without node. cutOff
// lists the nodes that are already cut off. The cluster makes the same check, but only when the
// keys are revoked, and by then issuerRevoke has made its other changes.
func refuseLossOfQuorum(ctx context.Context, cl *client.Client, node string, cutOff []string) error {
	s, err := cl.FreshStatus(ctx)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	voters := slices.DeleteFunc(s.Members, func(m api.Member) bool { return !m.Voter })
	all := len(voters)
	voters = slices.DeleteFunc(voters, func(m api.Member) bool { return m.Node == node || slices.Contains(cutOff, m.Node) })
	if len(voters) > all/2 {
		return nil
	}
	return fault.WithHint(fault.WithCode(fault.Refused, fmt.Errorf("the cluster would lose its quorum without node %s", node)),
		"first bring it to three nodes that serve, with `tidal node add`; nothing was done")
}

// evacuate stops node from issuing certificates, and waits until all nodes have certificates from
// other issuers. If node is the last issuer, it first makes other nodes issuers.
func (a *app) evacuate(ctx context.Context, cl *client.Client, dir, node string, issues bool) error {
	r, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return err
	}
	if authority.IsLastIssuer(&r, node) {
		if err = authority.TopUpIssuers(ctx, a, cl, dir, []string{node}); err != nil {
			return err
		}
	}
	if issues {
		if err = cl.RetireIssuer(ctx, node); err != nil {
			return fmt.Errorf("retire the issuer of node %s: %w", node, err)
		}
	}
	if _, err = authority.AwaitNodes(ctx, cl, evacuationTimeout, func(m *authority.Member) bool { return m.Renewal.IssuedBy != node }); err != nil {
		// This is only a warning, because a compromised node may refuse to cooperate.
		a.Notef("warning: going on, although %v", err)
	}
	return nil
}

// revokeStolen revokes keys in the cluster. It first lists them in the trust record, so that
// clients refuse them too.
func revokeStolen(ctx context.Context, cl *client.Client, dir, node string, keys []string) error {
	d, rotation, err := authority.EditTrust(ctx, cl, dir)
	if err != nil {
		return err
	}
	d.Stolen = keys
	d.DropIssuer(node)
	if err = d.Publish(ctx, rotation); err != nil {
		return err
	}
	// The node's own key is the last in keys. This command may be connected to that node, and
	// revoking the key cuts the node off.
	for _, key := range keys {
		if err = cl.Revoke(ctx, api.Revocation{Key: key, Reason: "node " + node + " was compromised"}); err != nil {
			return fmt.Errorf("revoke key %.16s: %w", key, err)
		}
	}
	return nil
}

// clientsWith searches the handshakes that the live nodes have recorded, and returns the names of
// the clients that have a matching one. It ignores handshakes whose certificates have expired.
func clientsWith(ctx context.Context, cl *client.Client, matches func(api.Handshake) bool) (clients []string) {
	// The error is ignored, because the result is used only for warnings.
	nodes, _ := authority.AskMembers(ctx, cl)
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			if h.OfClient() && h.NotAfter.After(time.Now()) && matches(h) {
				clients = append(clients, certrules.Holder(h.Identity))
			}
		}
	}
	slices.Sort(clients)
	return slices.Compact(clients)
}

// evacuationTimeout is the time for which evacuate waits for the nodes to replace the certificates
// that a stolen issuer has signed. After that time, the issuer is revoked anyway.
const evacuationTimeout = 20 * time.Second
