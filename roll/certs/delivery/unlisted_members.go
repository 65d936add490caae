package delivery

// This file is about the members that the system knows and the recipe lacks. tidal gives them no files.

import (
	"cmp"
	"context"
	"net"
	"net/url"
	"slices"
	"time"

	"tidal/pki"
	"tidal/roll/probed"
)

const unlistedHint = "add that member to the recipe's nodes; `tidal status` prints the line for it"

func nameOfMember(member probed.Member) string {
	return cmp.Or(member.Name, member.Host, "without a name")
}

// listenersOfUnlisted returns the ports that unlisted members are likely to have. A system tells only their port for
// clients, so the others are taken to be those of the first node.
func listenersOfUnlisted(members []probed.Member, ofNodes []listener) []listener {
	var all []listener
	for _, member := range members {
		for i, model := range ofNodes {
			if member.Host == "" || model.member != ofNodes[0].member {
				continue
			}

			port := model.address.Port()
			if i == 0 {
				port = cmp.Or(member.Port, port)
			}
			address := &url.URL{Scheme: model.address.Scheme, Host: net.JoinHostPort(member.Host, port)}

			isKnown := slices.ContainsFunc(slices.Concat(ofNodes, all), func(l listener) bool { return l.address.Host == address.Host })
			if !isKnown {
				all = append(all, listener{member: nameOfMember(member), address: address, isNATS: model.isNATS})
			}
		}
	}
	return all
}

// checkUnlistedMembers judges their certificates by the dates. Somebody else renews those, so one is a problem only
// once it is about to expire.
func (s *System) checkUnlistedMembers(ctx context.Context, f *folder) ([]*Checked, error) {
	cluster, err := s.reopenCluster()
	if err != nil {
		return nil, err
	}
	members, _ := cluster.UnlistedMembers(ctx) // If no node answers, the check reports that.
	if len(members) == 0 {
		return nil, nil
	}

	var all []*Checked
	listeners := listenersOf(ctx, cluster)
	for _, member := range members {
		name := nameOfMember(member)
		ofMember := slices.DeleteFunc(slices.Clone(listeners), func(l listener) bool { return l.member != name })
		seen := concurrently(ofMember, func(l listener) *Checked { return f.checkUnlisted(ctx, l) })
		seen = slices.DeleteFunc(seen, func(checked *Checked) bool { return checked == nil })

		if len(seen) == 0 {
			s.Notef("warning: the expiry of the member %s is unknown, because it makes no handshake with this machine", name)
		}
		all = append(all, seen...)
	}
	return all, nil
}

// checkUnlisted returns nil if the listener is silent.
func (f *folder) checkUnlisted(ctx context.Context, l listener) *Checked {
	result, silence := shakeHands(ctx, l.address, f.client...)
	if silence != nil {
		return nil
	}

	checked := describe(KindServed, l.member, l.address.Host, result.Chain[0])
	checked.Hint = "the recipe lacks the member " + l.member + ", so tidal does not renew its certificate: " + unlistedHint
	if checked.State == pki.StateDue && !checked.IsAboutToExpire(time.Now()) {
		checked.State = pki.StateOK
	}
	return checked
}

// checkRecipeHasAllMembers refuses a change of authority that would cut off a member.
func (s *System) checkRecipeHasAllMembers(ctx context.Context) error {
	cluster, err := s.reopenCluster()
	if err != nil {
		return err
	}

	members, err := cluster.UnlistedMembers(ctx)
	if err != nil { // An expired authority hides the list, and must not prevent its own replacement.
		s.Notef("warning: it is not known whether the recipe has all members, and a change of authority cuts off any that it lacks: %v", err)
	}
	if len(members) > 0 {
		return refusef(unlistedHint, "the recipe lacks the member %s, which a change of authority would cut off", nameOfMember(members[0]))
	}
	return nil
}
