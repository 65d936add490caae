package meta

import "tidal/node/internal/format/wire"

// Seen returns the last recorded start counter and pass number of a node's disk.
func (v *View) Seen(node string) (wire.Sighting, bool) { return find(v.seen, node, seenNode) }

func seenNode(s wire.Sighting) string { return s.Incarnation.Node }

func (v *View) putSeen(s wire.Sighting) Change {
	v.seen = put(v.seen, s, seenNode)
	return Change{Key: []byte(prefixSeen + seenNode(s)), Value: wire.AppendSighting(nil, &s)}
}

func (v *View) dropSeen(node string) Change {
	v.seen = drop(v.seen, node, seenNode)
	return Change{Key: []byte(prefixSeen + node)}
}

// recordDiskProgress records the start counter and pass number of a member's disk. Both only increase:
// older reports and those about another disk are ignored.
func (d *draft) recordDiskProgress(s wire.Sighting) wire.MetaAnswer {
	m, known := d.Member(seenNode(s))
	if !known || m.Disk != s.Disk || s.Disk.IsZero() {
		return wire.MetaAnswer{}
	}
	old, noted := d.Seen(m.Node)
	if noted && old.Disk == s.Disk {
		if s.Incarnation.Start < old.Incarnation.Start || s.Pass < old.Pass || (s.Incarnation.Start == old.Incarnation.Start && s.Pass == old.Pass) {
			return wire.MetaAnswer{}
		}
	}
	d.record(d.putSeen(s))
	return wire.MetaAnswer{Changed: true}
}
