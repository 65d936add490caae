package revocation

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

// OfEnrolled revokes enrolled keys and withdraws tokens, and returns their holder. The argument is the beginning of an id,
// or the name of a node or client.
func OfEnrolled(ctx context.Context, operator Operator, cl *client.Client, argument string) (authority.Holder, error) {
	r, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return authority.Holder{}, err
	}
	selected := selectEnrolled(r.Enrolled, argument)
	if len(selected) == 0 {
		return authority.Holder{}, fault.WithHint(fmt.Errorf("%q is not in the registry", argument), "`tidal certs enrolled` lists the clients, and the nodes as node/ID; `tidal certs revoke NAME` also covers certificates in files")
	}

	isNodeKey := func(e api.Enrolment) bool { return e.Key != "" && api.NodeOf(e.Identity) != "" }
	if i := slices.IndexFunc(selected, isNodeKey); i >= 0 {
		node := api.NodeOf(selected[i].Identity)
		impact.WarnOfStop(ctx, operator, cl, node)
		impact.WarnOfLastIssuer(ctx, operator, cl, node)
		if err = operator.Confirm("The key of node "+node+" is revoked permanently, and the node is cut off.", node); err != nil {
			return authority.Holder{}, err
		}
	}

	impact.WarnOfRefusals(ctx, operator, cl, func(t api.ClientTraffic) bool { return t.Client == strings.TrimPrefix(argument, "client/") })
	holder := authority.HolderOf(selected[0].Identity)
	if !holder.IsNode() && slices.ContainsFunc(selected, func(e api.Enrolment) bool { return e.Key != "" }) {
		if err = operator.ConfirmPermanent("The selected keys of "+holder.String()+" will be revoked.", holder.Name); err != nil {
			return authority.Holder{}, err
		}
	}

	return holder, forgetEntries(ctx, operator, cl, selected)
}

// minIDPrefix is the minimum length of an abbreviated id of a key or token.
const minIDPrefix = 8

// selectEnrolled returns the entries whose id begins with arg. If there are none, it treats arg as
// the name of a node or client, and returns the entries for that name.
func selectEnrolled(all []api.Enrolment, arg string) []api.Enrolment {
	var byID, byHolder []api.Enrolment
	for _, e := range all {
		if len(arg) >= minIDPrefix && strings.HasPrefix(e.ID, arg) {
			byID = append(byID, e)
		}
		holder := certrules.Holder(e.Identity)
		if arg == holder || (api.NodeOf(e.Identity) == "" && arg == "client/"+holder) {
			byHolder = append(byHolder, e)
		}
	}
	if len(byID) > 0 {
		return byID
	}
	return byHolder
}

// forgetEntries removes keys and tokens from the registry, and waits until the nodes refuse them.
func forgetEntries(ctx context.Context, notes phrase.Notes, cl *client.Client, selected []api.Enrolment) error {
	lastKey := ""
	for _, e := range selected {
		if err := cl.ForgetKey(ctx, e.ID); err != nil {
			return fmt.Errorf("remove %.16s of %s: %w", e.ID, certrules.Holder(e.Identity), err)
		}
		if e.Key == "" {
			notes.Notef("%s: the token %.16s is withdrawn", certrules.Holder(e.Identity), e.ID)
		} else {
			notes.Notef("%s: the key with the id %.16s is revoked", certrules.Holder(e.Identity), e.ID)
		}
		// Wait only for the keys of clients. Revoking a node's key cuts the node off, so it could
		// never confirm the revocation.
		if e.Key != "" && api.NodeOf(e.Identity) == "" {
			lastKey = e.Key
		}
	}
	if lastKey == "" {
		return nil
	}
	return awaitRefused(ctx, cl, api.Revocation{Key: lastKey})
}

// RetireIssuer stops a node from signing. Its issuer key is revoked once its last certificate has expired.
func RetireIssuer(ctx context.Context, notes phrase.Notes, cl *client.Client, node string) error {
	if _, err := authority.AutomaticRegistry(ctx, cl); err != nil {
		return err
	}

	impact.WarnOfLastIssuer(ctx, notes, cl, node)
	if err := cl.RetireIssuer(ctx, node); err != nil {
		return fmt.Errorf("retire the issuer of node %s: %w", node, err)
	}

	notes.Notef("node %s signs no more certificates; `tidal certs issuer list` shows when its issuer key is revoked", node)
	authority.WarnOfFewIssuers(ctx, notes, cl)
	return nil
}

// OfCompromisedNode shuts out a node, for example after its disk was stolen. It revokes both the key with which the node
// signs certificates and the node's own TLS key.
func OfCompromisedNode(ctx context.Context, operator Operator, cl *client.Client, dir, node string) error {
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
	impact.WarnOfStop(ctx, operator, cl, node)
	if err = operator.Confirm("The keys of node "+node+" are revoked permanently, and the node is cut off.", node); err != nil {
		return err
	}

	// The other nodes need certificates from other issuers first, or the revocation would cut them off too.
	if err = evacuate(ctx, operator, cl, dir, node, len(issuers) > 0); err != nil {
		return err
	}
	clients := clientsWith(ctx, cl, func(h api.Handshake) bool {
		return slices.ContainsFunc(issuers, func(key string) bool { return certrules.NamesIssuer(h.Issuer, key) })
	})
	if err = revokeStolen(ctx, cl, dir, node, slices.Concat(issuers, own)); err != nil {
		return err
	}

	operator.Notef("the keys of node %s are revoked", node)
	if len(clients) > 0 {
		operator.Notef("these clients have connected with a certificate that it signed, and are refused until they renew: %s", strings.Join(clients, ", "))
	}
	operator.Notef("Next:\n"+
		"  1. Stop node %[1]s, and run `tidal node replace %[1]s`, which says whether other nodes have all of its tables.\n"+
		"  2. Erase its data directory and its tls.dir, and run `tidal node add %[1]s=HOST`. Without ssh, give the output of `tidal certs token node %[1]s` to `tidal join -`.\n"+
		"     To do without the node instead, run `tidal node remove %[1]s --dead`, which needs as many other nodes as a table has replicas.\n"+
		"  3. Run `tidal certs rotate --dir %[2]s`, because programs that only read bundle.crt do not see revocations.\n"+
		"  4. Look through `tidal certs enrolled` for keys that you did not enrol.", node, dir)
	authority.WarnOfFewIssuers(ctx, operator, cl)
	return nil
}

// refuseLossOfQuorum returns an error if the metadata would lose its quorum without node. cutOff
// lists the nodes that are already cut off. The cluster makes the same check, but only when the
// keys are revoked, and by then OfCompromisedNode has made its other changes.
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

// evacuationTimeout is the time for which evacuate waits for the nodes to replace the certificates
// that a stolen issuer has signed. After that time, the issuer is revoked anyway.
const evacuationTimeout = 20 * time.Second

// evacuate stops node from issuing certificates, and waits until all nodes have certificates from
// other issuers. If node is the last issuer, it first makes other nodes issuers.
func evacuate(ctx context.Context, notes phrase.Notes, cl *client.Client, dir, node string, issues bool) error {
	r, err := authority.AutomaticRegistry(ctx, cl)
	if err != nil {
		return err
	}

	if authority.IsLastIssuer(&r, node) {
		if err = authority.TopUpIssuers(ctx, notes, cl, dir, []string{node}); err != nil {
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
		notes.Notef("warning: going on, although %v", err)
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
