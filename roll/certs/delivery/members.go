package delivery

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/url"
	"slices"
	"time"

	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
	"tidal/roll/recipe/probed"
)

const unknownPortHint = `if this machine cannot reach the ports between members, set check_member_ports = "false" in the recipe's values`

// memberPort is an address at which a node serves the other members, and that the recipe does not list.
type memberPort struct {
	endpoint

	node    string
	silence error // It says why the certificate is unknown. The address may be unknown too.
}

func (f *folder) memberPortsOf(ctx context.Context, cluster *recipe.Cluster, node string) []memberPort {
	addresses, err := cluster.MemberPorts(ctx, node)
	if err != nil {
		return []memberPort{{endpoint: endpoint{address: &url.URL{}}, node: node, silence: err}}
	}

	var ports []memberPort
	for _, address := range addresses {
		port := memberPort{node: node}
		if port.endpoint, err = f.examine(ctx, address); err != nil {
			port.silence = fmt.Errorf("its port between members, %s, makes no handshake: %w", address.Host, err)
		}
		ports = append(ports, port)
	}
	return ports
}

// reopenCluster reads the recipe's own files again, because the command may have replaced them.
func (s *System) reopenCluster() (*recipe.Cluster, error) {
	probes, err := contexts.ProbeClient(s.Target.Files())
	if err != nil {
		return nil, err
	}
	return &recipe.Cluster{Config: s.Cluster.Config, HTTP: probes, Env: s.Cluster.Env}, nil
}

func (s *System) memberPorts(ctx context.Context, f *folder) ([]memberPort, error) {
	cluster, err := s.reopenCluster()
	if err != nil {
		return nil, err
	}

	nodes := slices.DeleteFunc(holdersOf(cluster), func(h holder) bool { return h.Name != "" })
	return slices.Concat(concurrently(nodes, func(h holder) []memberPort { return f.memberPortsOf(ctx, cluster, h.Node) })...), nil
}

// knownMemberPorts fails unless every port answers, because a change of authority can cut off a member there.
func (s *System) knownMemberPorts(ctx context.Context, f *folder) ([]memberPort, error) {
	ports, err := s.memberPorts(ctx, f)
	for _, port := range ports {
		if port.silence != nil {
			return nil, refusef(unknownPortHint, "it is not known whether the rotation would cut off node %s: %v", port.node, port.silence)
		}
	}
	return ports, err
}

// checkMemberPorts judges the certificates at the ports between members by their dates alone, because the recipe says
// nothing about their authority. covered has the certificates that the recipe names.
func (s *System) checkMemberPorts(ctx context.Context, f *folder, covered []*Checked) ([]*Checked, error) {
	ports, err := s.memberPorts(ctx, f)

	var all []*Checked
	for _, port := range ports {
		if port.silence != nil {
			checked := unknown(KindServed, port.node, port.address.Host, port.silence)
			checked.Hint = unknownPortHint
			causeIsListed := slices.ContainsFunc(covered, func(c *Checked) bool { return c.Kind == KindServed && c.Name == port.node && c.stopsClients() })
			if !causeIsListed && !f.hasExpiredClient() {
				all = append(all, checked)
			}
			continue
		}

		checked := describe(KindServed, port.node, port.address.Host, port.chain[0])
		if !slices.ContainsFunc(covered, func(c *Checked) bool { return port.chain[0].Equal(c.certificate) }) {
			checked.IsLeftBehind = true
			checked.Hint = "the recipe lacks the files of the port between members, so nothing renews them; see " + referencePage + "#several-certificates"
		}
		all = append(all, checked)
	}
	return all, err
}

// An unlisted member is one that the system knows and the recipe lacks. tidal gives it no files.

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

// checkUnlistedMembers judges the certificates of unlisted members by their dates. Somebody else renews those, so one
// is a problem only once it is about to expire.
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
