package meta

import (
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// The registry lists the keys that the issuers certify. A node has at most one key; a client may have one for each
// of its instances. A key that leaves the registry is revoked, so that an issuer that is behind cannot bring it back.

func enrolmentID(e *wire.Enrolment) string { return e.ID }

// Automatic reports whether the cluster issues its own certificates.
func (v *View) Automatic() bool { return v.Trust.Number != 0 }

// Enrolment returns the registry's entry with that id, or nil.
func (v *View) Enrolment(id string) *wire.Enrolment {
	e, _ := find(v.Enrolled, id, enrolmentID)
	return e
}

// EnrolledKey returns the entry of a key, by its fingerprint, or nil.
func (v *View) EnrolledKey(key string) *wire.Enrolment {
	return v.enrolled(func(e *wire.Enrolment) bool { return e.Key == key })
}

// EnrolledNode returns the entry of a node's key, or nil.
func (v *View) EnrolledNode(node string) *wire.Enrolment {
	return v.enrolled(func(e *wire.Enrolment) bool { return api.NodeOf(e.Identity) == node })
}

func (v *View) enrolled(match func(*wire.Enrolment) bool) *wire.Enrolment {
	for _, e := range v.Enrolled {
		if e.Key != "" && match(e) {
			return e
		}
	}
	return nil
}

func (v *View) putEnrolment(e *wire.Enrolment) Change {
	v.Enrolled = put(v.Enrolled, e, enrolmentID)
	return Change{Key: []byte(prefixEnrolled + e.ID), Value: wire.AppendEnrolment(nil, e)}
}

func (v *View) loadEnrolment(value []byte) error {
	e, err := wire.DecodeEnrolment(value)
	v.putEnrolment(&e)
	return err
}

// dropEnrolments deletes the matching entries.
func (d *draft) dropEnrolments(match func(*wire.Enrolment) bool) {
	for _, e := range d.Enrolled {
		if match(e) {
			d.Enrolled = drop(d.Enrolled, e.ID, enrolmentID)
			d.record(Change{Key: []byte(prefixEnrolled + e.ID)})
		}
	}
}

// changeRegistry applies a command atomically.
func (d *draft) changeRegistry(c *wire.RegistryCommand) wire.MetaAnswer {
	if err := d.Allows(wire.MetaRegistry); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	before := *d
	a := d.executeRegistry(c)
	if a.Code != "" {
		*d = before
	}
	a.Changed = len(d.changes) > 0
	return a
}

func (d *draft) executeRegistry(c *wire.RegistryCommand) wire.MetaAnswer {
	switch c.Action {
	case wire.RegistryPublish:
		return d.publishTrust(c.Trust, c.Base)
	case wire.RegistryOffer:
		return d.offerToken(c.Entry, c.Now)
	case wire.RegistryRedeem:
		return d.redeemToken(&c.Entry, c.Now)
	case wire.RegistryRestore:
		return d.restoreKey(c.Entry)
	case wire.RegistryAdopt:
		return d.adoptKey(c.Entry)
	case wire.RegistryForget:
		return d.forgetKey(d.Enrolment(c.Entry.ID), "taken out of the registry")
	case wire.RegistryUse:
		d.recordUse(c.Entry.ID, c.Entry.Used)
	case wire.RegistryRetire:
		return d.retireIssuer(c.Node)
	case wire.RegistrySweep:
		return d.sweepIssuers(c.Now)
	}
	return wire.MetaAnswer{}
}

func (d *draft) addEnrolment(e *wire.Enrolment) wire.MetaAnswer {
	if len(d.Enrolled) >= api.MaxEnrolled {
		return conflict("the registry has %d keys and tokens, which is the limit: `tidal certs revoke` takes clients out", len(d.Enrolled))
	}
	d.record(d.putEnrolment(e))
	return wire.MetaAnswer{}
}

// offerToken adds an open token. It drops the expired ones, and an earlier one of the same node.
func (d *draft) offerToken(e wire.Enrolment, now uint64) wire.MetaAnswer {
	node := api.NodeOf(e.Identity)
	switch {
	case d.Enrolment(e.ID) != nil:
		return wire.MetaAnswer{}
	case d.Live(node):
		return conflict("node %s is running: a token would replace its key and cut it off; `tidal certs names add` gives a running node another name", node)
	}
	if why := d.whyNoToken(node); why != "" {
		return conflict("%s", why)
	}
	d.dropEnrolments(func(old *wire.Enrolment) bool {
		return old.Key == "" && (old.Expires < now || (node != "" && old.Identity == e.Identity))
	})
	return d.addEnrolment(&e)
}

func forbidden(message string) wire.MetaAnswer {
	return wire.MetaAnswer{Code: api.CodeForbidden, Message: message}
}

// redeemToken binds a token to a key. Repeating it with the same key succeeds, so a lost answer does no harm.
func (d *draft) redeemToken(c *wire.Enrolment, now uint64) wire.MetaAnswer {
	token := d.Enrolment(c.ID)
	same := d.EnrolledKey(c.Key)
	switch {
	case token == nil:
		return forbidden("the token is not known: it has expired, or was withdrawn")
	case d.KeyListed(c.Key):
		return forbidden("the key is revoked")
	case token.Key == c.Key:
		return wire.MetaAnswer{}
	case token.Key != "":
		return forbidden("the token has been used with another key")
	case token.Expires < now:
		return forbidden("the token has expired")
	case (same != nil && same.Identity != token.Identity) || d.presentedByOther(c.Key, api.NodeOf(token.Identity)):
		return forbidden("the key is enrolled for another identity")
	}
	node := api.NodeOf(token.Identity)
	if d.Live(node) {
		return conflict("node %s is running with another key", node)
	}
	d.dropEnrolments(func(e *wire.Enrolment) bool { return e == same })
	if node != "" {
		// The node has lost its folder, and with it any issuer key.
		d.replacePresented(node, c.Key)
		d.withdrawNode(node, "replaced by a token")
	}
	bound := *token
	if d.tracksKeys() {
		bound.Epoch = d.epoch()
		// A later revocation must outlast the certificates that the key has.
		if same != nil && d.longestLife(same) > d.longestLife(&bound) {
			bound.Life = d.longestLife(same)
		}
	}
	bound.PublicKey = c.PublicKey
	bound.Key = c.Key
	bound.Expires = 0
	bound.Used = now
	d.record(d.putEnrolment(&bound))
	return wire.MetaAnswer{}
}

// restoreKey adds a key from a backup. What has happened since takes precedence.
func (d *draft) restoreKey(e wire.Enrolment) wire.MetaAnswer {
	node := api.NodeOf(e.Identity)
	if d.KeyListed(e.Key) || d.EnrolledKey(e.Key) != nil || d.Enrolment(e.ID) != nil || (node != "" && d.EnrolledNode(node) != nil) {
		return wire.MetaAnswer{}
	}
	return d.addEnrolment(&e)
}

// adoptKey enrols a member's key: after the change from files, on a registry that was lost, or in the place of a key
// that the member must give up.
func (d *draft) adoptKey(e wire.Enrolment) wire.MetaAnswer {
	node := api.NodeOf(e.Identity)
	switch same := d.EnrolledKey(e.Key); {
	case !d.Live(node):
		return conflict("node %s has no lease", node)
	case d.KeyListed(e.Key):
		return conflict("the key of node %s is revoked", node)
	case same != nil && same.Identity != e.Identity:
		return conflict("the key of node %s is enrolled for %s", node, same.Identity)
	case same != nil:
		return wire.MetaAnswer{}
	}
	if old := d.EnrolledNode(node); old != nil && d.tracksKeys() {
		d.revokeEnrolled(old, "key of node "+node+": replaced by the node", true)
	}
	d.dropEnrolments(func(old *wire.Enrolment) bool { return old.Key != "" && old.Identity == e.Identity })
	return d.addEnrolment(&e)
}

// forgetKey deletes an entry, which may be nil, and revokes its key. A clone that runs with the same key first replaces it.
func (d *draft) forgetKey(e *wire.Enrolment, reason string) wire.MetaAnswer {
	if e == nil {
		return wire.MetaAnswer{}
	}
	d.dropEnrolments(func(other *wire.Enrolment) bool { return other == e })
	if e.Key == "" {
		return wire.MetaAnswer{}
	}
	return d.revokeEnrolled(e, reason, d.presentedByOther(e.Key, api.NodeOf(e.Identity)))
}

// withdrawNode revokes a node's key and retires its issuer. It cannot fail: if the list of revocations is full, below
// wire.Level4, the key still leaves the registry, and its certificate expires.
func (d *draft) withdrawNode(node, why string) {
	d.forgetKey(d.EnrolledNode(node), "key of node "+node+": "+why)
	d.markRetired(func(i wire.Issuer) bool { return i.Node == node })
}

func (d *draft) recordUse(id string, at uint64) {
	if e := d.Enrolment(id); e != nil && e.Used < at {
		used := *e
		used.Used = at
		d.record(d.putEnrolment(&used))
	}
}

// unenrolled reports whether a new node must not join. An issuer that is behind may have renewed the certificate of a
// removed node, so the certificate alone does not decide.
func (v *View) unenrolled(node string) bool {
	return v.Automatic() && v.EnrolledNode(node) == nil
}

// maxNames limits the names in a node's certificate.
const maxNames = 100

// renameNodes changes the names of one node's key, or of all nodes' keys.
func (d *draft) renameNodes(node string, add, remove []string) wire.MetaAnswer {
	if node != "" && d.EnrolledNode(node) == nil {
		return conflict("node %s has no key in the registry", node)
	}
	for _, e := range d.Enrolled {
		holder := api.NodeOf(e.Identity)
		if holder == "" || (node != "" && holder != node) {
			continue
		}
		renamed := *e
		renamed.Names = slices.DeleteFunc(slices.Clone(e.Names), func(name string) bool { return slices.Contains(remove, name) })
		for _, name := range add {
			if !slices.Contains(renamed.Names, name) {
				renamed.Names = append(renamed.Names, name)
			}
		}
		if len(renamed.Names) > max(maxNames, len(e.Names)) {
			return conflict("node %s would have %d names, and the limit is %d", holder, len(renamed.Names), maxNames)
		}
		if !slices.Equal(renamed.Names, e.Names) {
			d.record(d.putEnrolment(&renamed))
		}
	}
	return wire.MetaAnswer{}
}
