package meta

import (
	"slices"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// maxMerged is the length of the list of revocations at which a restore is refused. One cluster's list is shorter.
const maxMerged = 5 * api.MaxRevoked

// mergePast adds entries from a backup or a recovered disk. What has happened since takes precedence, and no member is
// cut off.
func (d *draft) mergePast(p *wire.Past) wire.MetaAnswer {
	if len(p.Revoked) > 0 && len(d.Revoked) >= maxMerged {
		return conflict("%d certificates are revoked, which is the limit: `tidal certs rotate` ends them all, and empties the list", len(d.Revoked))
	}
	d.mergeRevocations(p.Revoked)
	d.mergeIssuers(p.Issuers, p.Life)
	// The cluster may have revoked one of these keys since, and pruned that entry.
	if p.Time > d.KeyHistory.PrunedUntil {
		for _, e := range p.Enrolled {
			if a := d.mergeKey(e); a.Code != "" {
				return a
			}
		}
	}
	if p.PrunedUntil > d.KeyHistory.PrunedUntil {
		history := d.KeyHistory
		history.PrunedUntil = p.PrunedUntil
		d.putKeyHistory(history)
	}
	return wire.MetaAnswer{}
}

func (d *draft) mergeRevocations(all []wire.Revocation) {
	var added []wire.Revocation
	for _, r := range all {
		_, listed := find(d.Revoked, revokedName(r), revokedName)
		if listed || slices.ContainsFunc(added, func(other wire.Revocation) bool {
			return other.Key == r.Key && (r.Key != "" || other.Serial == r.Serial)
		}) {
			continue
		}
		d.retireUnlessLast(r.Key)
		if e := d.EnrolledKey(r.Key); e != nil {
			r.Life = max(r.Life, d.longestLife(e))
		}
		r.Epoch, r.Deferred = d.epoch(), r.Deferred || len(d.Dependents(&r)) > 0
		added = append(added, r)
		d.record(revocationRecord(&r))
	}
	if len(added) == 0 {
		return
	}
	// One pass, where an insertion each would copy the list a hundred times.
	sortRevocations(added)
	merged := make([]wire.Revocation, 0, len(d.Revoked)+len(added))
	rest := d.Revoked
	for _, r := range added {
		i, _ := search(rest, revokedName(r), revokedName)
		merged = append(append(merged, rest[:i]...), r)
		rest = rest[i:]
	}
	d.Revoked = slices.Concat(merged, rest)
}

// mergeIssuers retires the issuers that were retired, and those that the cluster does not have. Their certificates stay
// valid for one lifetime, and then their keys are revoked.
func (d *draft) mergeIssuers(all []wire.Issuer, life uint64) {
	for _, i := range all {
		switch {
		case hasIssuer(d.Trust.Issuers, i.Key):
			if i.Retired {
				d.retireUnlessLast(i.Key)
			}
		case !d.KeyListed(i.Key):
			t := d.Trust
			t.Issuers = append(slices.Clone(t.Issuers), wire.Issuer{Node: i.Node, Key: i.Key, Retired: true})
			if !d.Automatic() {
				t.Life = life
			}
			d.putTrust(t)
		}
	}
}

func (d *draft) retireUnlessLast(key string) {
	match := func(i wire.Issuer) bool { return i.Key == key }
	n := slices.IndexFunc(d.Trust.Issuers, match)
	if n >= 0 && !slices.Equal(d.ReachableSigners(), []string{d.Trust.Issuers[n].Node}) {
		d.markRetired(match)
	}
}

// mergeKey enrols a key, or revokes it if its node has another.
func (d *draft) mergeKey(e wire.Enrolment) wire.MetaAnswer {
	node := api.NodeOf(e.Identity)
	if node == "" || d.EnrolledKey(e.Key) != nil {
		return d.restoreKey(e)
	}
	if p, found := d.PresentedBy(node); d.EnrolledNode(node) != nil || (found && p.Key != e.Key) {
		return d.revokeEnrolled(&e, "key of node "+node+": lost before a restore", true)
	}
	return d.restoreKey(e)
}

// tracksKeys reports whether the metadata knows the members' certificates, defers revocations and prunes them. Below
// that level every command must have the effect that it had when it was logged, because stored logs are replayed.
func (v *View) tracksKeys() bool { return v.Level >= wire.Level4 }

// changeKeys applies a command atomically.
func (d *draft) changeKeys(c *wire.KeysCommand) wire.MetaAnswer {
	if err := d.Allows(wire.MetaKeys); err != nil {
		return conflict("%s", api.AsError(err).Message)
	}
	before := *d
	var a wire.MetaAnswer
	switch c.Action {
	case wire.KeysPresent:
		d.present(c.Presented)
	case wire.KeysMerge:
		a = d.mergePast(&c.Past)
	case wire.KeysRename:
		a = d.renameNodes(c.Node, c.Add, c.Remove)
	case wire.KeysExtend:
		d.extendIssuer(c.Key, c.Until)
	case wire.KeysPrune:
		d.prune(c.Now, c.Rotated)
	}
	if a.Code != "" {
		*d = before
	}
	a.Changed = len(d.changes) > 0
	return a
}
