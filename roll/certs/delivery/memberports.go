package delivery

import (
	"context"
	"fmt"
	"net/url"
	"slices"

	"tidal/roll/contexts"
	"tidal/roll/recipe"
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
	probes, err := contexts.ProbeClient(s.Client)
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

// checkMemberPorts judges those ports by their dates alone, because the recipe says nothing about their
// authority. covered has the certificates that the recipe names.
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
