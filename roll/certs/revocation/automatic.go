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
	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/impact"
)

// MayBeEnrolmentID reports whether an argument has the form of the id of an enrolled key or a token, which may be
// abbreviated. A serial number and a client's name can have that form too.
func MayBeEnrolmentID(argument string) bool {
	const shortest = 8
	return len(argument) >= shortest && strings.Trim(argument, "0123456789abcdef") == "" && !files.IsFile(argument)
}

// OfEnrolled revokes the enrolled keys and withdraws the tokens whose ids begin with the request's argument, and returns
// them. If there are none, it does nothing.
func OfEnrolled(ctx context.Context, request *Request) ([]api.Enrolment, error) {
	if request.Target.CA == "" {
		return nil, nil // A plaintext cluster enrols nothing.
	}
	cl, err := request.Target.Connect()
	if err != nil {
		return nil, err
	}
	defer cl.Close()

	registry, err := authority.ReadRegistry(ctx, cl)
	if err != nil {
		return nil, err
	}
	selected := slices.DeleteFunc(registry.Enrolled, func(e api.Enrolment) bool { return !strings.HasPrefix(e.ID, request.Argument) })
	if len(selected) == 0 {
		return nil, nil
	}
	if request.OnlyReplaced || request.SerialOnly {
		return nil, fault.Usagef("certs revoke: %s is an enrolled key or a token, which takes neither --replaced nor --serial-only", request.Argument)
	}

	request.Operator.Notef("cluster %s", request.Target)
	for _, entry := range selected {
		if err = approveEnrolled(ctx, request.Operator, cl, &entry); err != nil {
			return nil, err
		}
	}
	return selected, forgetEntries(ctx, cl, selected)
}

// approveEnrolled asks the operator before a key is revoked. Withdrawing a token cuts nobody off.
func approveEnrolled(ctx context.Context, operator Operator, cl *client.Client, entry *api.Enrolment) error {
	holder := authority.HolderOf(entry.Identity)
	switch {
	case entry.Key == "":
		return nil
	case !holder.IsNode():
		return operator.ConfirmPermanent(fmt.Sprintf("The key %.16s of %s will be revoked.", entry.ID, holder), holder.Name)
	}

	impact.WarnOfStop(ctx, operator, cl, holder.Name)
	impact.WarnOfLastIssuer(ctx, operator, cl, holder.Name)
	return operator.Confirm("The key of node "+holder.Name+" is revoked permanently, and the node is cut off.", holder.Name)
}

// forgetEntries removes keys and tokens from the registry, and waits until the nodes refuse them.
func forgetEntries(ctx context.Context, cl *client.Client, selected []api.Enrolment) error {
	lastKey := ""
	for _, e := range selected {
		if err := cl.ForgetKey(ctx, e.ID); err != nil {
			return fmt.Errorf("remove %.16s of %s: %w", e.ID, certrules.Holder(e.Identity), err)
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

// KeysOf returns the revocations that removing some enrolments causes. A token has no key to revoke.
func KeysOf(enrolments []api.Enrolment) []api.Revocation {
	keys := []api.Revocation{}
	for _, entry := range enrolments {
		if entry.Key != "" {
			keys = append(keys, api.Revocation{Key: entry.Key})
		}
	}
	return keys
}

// EnrolmentSummary returns a line for each enrolment that was removed.
func EnrolmentSummary(enrolments []api.Enrolment) []string {
	var lines []string
	for _, entry := range enrolments {
		holder := authority.HolderOf(entry.Identity)
		if entry.Key == "" {
			lines = append(lines, fmt.Sprintf("the token %.16s of %s is withdrawn", entry.ID, holder))
		} else {
			lines = append(lines, fmt.Sprintf("the enrolled key %.16s of %s is revoked", entry.ID, holder))
		}
	}
	return lines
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
