package operate

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/config"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/roll"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/contexts"
	"tidal/roll/pending"
	"tidal/roll/plans"
	"tidal/roll/preflight"
	"tidal/roll/recipe"
)

// hostPlanner extends the plan of a roll that reboots machines. It adds the neighbours, which are
// the other clusters that have nodes on those machines.
type hostPlanner struct {
	main     *Session
	plan     *plans.Plan
	changes  *pending.Summary
	machines machines
	views    []*clusterview.View // The plan's cluster comes first, and then each neighbour.
	// covered says what the roll looks after on the machine of each of the plan's nodes.
	covered map[string]preflight.Covered
}

// checkStore blocks a plan while the cluster that holds its lock has no leader. The roll itself warns of a neighbour
// that cannot be opened.
func (w *Session) checkStore(ctx context.Context, v *clusterview.View, p *plans.Plan) []checks.Check {
	neighbours := map[string]roll.System{}
	for _, name := range w.clustersOnSameHosts(p) {
		if n, err := w.openNeighbour(name); err == nil {
			defer n.Journal.Close()
			neighbours[name] = n.cluster
		}
	}
	return roll.CheckStore(ctx, p.Profile, p.Pick(v), neighbours)
}

// planSharedHosts extends p, a plan that reboots machines. It adds the nodes that other clusters
// have on those machines, and the checks for the machines and for those clusters.
func (w *Session) planSharedHosts(ctx context.Context, v *clusterview.View, p *plans.Plan, changes *pending.Summary) error {
	h := &hostPlanner{main: w, changes: changes, plan: p, machines: machines{}, views: []*clusterview.View{v}, covered: map[string]preflight.Covered{}}
	h.machines.resolve(ctx, addressesOf(v))

	rebooted := p.Pick(v)
	p.Checks = append(p.Checks, h.machines.checkHosts(v, rebooted))
	p.Checks = append(p.Checks, refuseIncompleteRoll(&p.Options, w.cluster.checkBystanders(ctx, rebooted))...)
	firstOnMachines := slices.DeleteFunc(slices.Clone(rebooted), func(n clusterview.Node) bool { return !p.IsFirstOnMachine(n.ID) })
	p.Checks = append(p.Checks, preflight.CheckListeners(ctx, firstOnMachines), preflight.CheckAutomaticUpdates(ctx, firstOnMachines))
	p.Checks = append(p.Checks, preflight.CheckMounts(ctx, firstOnMachines))

	for _, name := range p.Options.SharesHosts {
		if err := h.addNeighbour(ctx, name); err != nil {
			return err
		}
	}

	// This check precedes that of the other systems, which may find the same node. The first check that blocks gives the
	// hint, and only this one can name the cluster.
	if err := h.checkUndeclared(ctx); err != nil {
		return err
	}

	h.cover(w, v)
	p.Checks = append(p.Checks, preflight.CheckOtherSystems(ctx, firstOnMachines, h.covered))
	return nil
}

// cover notes that the roll looks after the nodes that a cluster has on the machines. v is the view of that cluster.
func (h *hostPlanner) cover(session *Session, v *clusterview.View) {
	for _, own := range h.views[0].Nodes {
		covered, isBegun := h.covered[own.ID]
		if !isBegun {
			covered.Systems = slices.Clone(h.plan.Options.StopUnchecked)
		}

		for _, n := range v.Nodes {
			if !h.machines.same(own.Address, n.Address) {
				continue
			}
			covered.Systems = append(covered.Systems, v.System())
			if session.Recipe != nil {
				covered.Units = append(covered.Units, session.Recipe.Config.Value(n.ID, "unit"))
			}
		}
		h.covered[own.ID] = covered
	}
}

func (h *hostPlanner) addNeighbour(ctx context.Context, name string) error {
	n, err := h.main.openNeighbour(name)
	if err != nil {
		return err
	}
	defer n.Journal.Close()

	o, err := n.optionsAsNeighbour(h.plan)
	if err != nil {
		return err
	}
	if last, none := n.Journal.Roll(ctx, 0); none == nil && last.Status.Open() {
		return neighbourLockedError(name, &last)
	}

	v, err := n.cluster.View(ctx)
	if err != nil {
		return fmt.Errorf("get the state of cluster %s: %w", name, err)
	}
	if slices.ContainsFunc(h.views, func(known *clusterview.View) bool { return known.ClusterID == v.ClusterID }) {
		return fault.WithCode(fault.Config, fmt.Errorf("shares_hosts names %s, which is another name of a cluster in this roll", name))
	}
	h.views = append(h.views, v)

	// An unlisted member may be on a machine that has no listed node of its cluster.
	h.plan.Checks = append(h.plan.Checks, checkBystandersOfNeighbour(ctx, name, n.cluster, h.plan.Pick(h.views[0]))...)

	h.pairNodes(ctx, name, v)
	h.cover(n, v)
	o.Only = sharedNodes(h.plan, name)
	if len(o.Only) == 0 {
		return nil
	}

	part, err := n.cluster.plan(ctx, v, o, nil)
	if err != nil {
		return err
	}
	part.Checks = append(part.Checks, h.machines.checkHosts(v, part.Pick(v)))
	part.Checks = append(part.Checks, n.checkEarlierLosses(ctx, part)...)
	// If one of the neighbour's nodes is down, the neighbour's plan assumes that this node stops
	// first. But the main roll sets the order, so also check the node that really stops first.
	if len(checks.Blocked(part.Checks)) == 0 {
		firstNodes := append([]string{o.Only[0]}, part.StopsWith(o.Only[0])...)
		first := checks.Question{
			Nodes:            firstNodes,
			MaxUnavailable:   len(firstNodes),
			ShareMachine:     len(firstNodes) > 1,
			AllowUnavailable: o.AllowUnavailable,
			Disposable:       o.Disposable,
		}
		part.Checks = append(part.Checks, checks.Blocked(checks.BeforeStop(v, first))...)
	}

	findChanges(ctx, n.cluster, part.Pick(v), &o, h.changes, name+"/")
	h.adopt(name, part)
	return nil
}

// adopt adds the harms, the notes and the checks of a neighbour's plan to the main plan.
func (h *hostPlanner) adopt(name string, part *plans.Plan) {
	h.plan.Outages = append(h.plan.Outages, harmsOfNeighbour(name, part.Outages)...)
	h.plan.Losses = append(h.plan.Losses, harmsOfNeighbour(name, part.Losses)...)
	for _, note := range part.Notes {
		h.plan.Notes = append(h.plan.Notes, "Cluster "+name+": "+note)
	}
	for _, check := range part.Checks {
		check.Name = name + "/" + check.Name
		// A flag in the hint, such as --only, would not help in the roll of the main cluster.
		if check.Hint != "" {
			check.Hint = "in cluster " + name + ", " + check.Hint
		}
		h.plan.Checks = append(h.plan.Checks, check)
	}
}

// harmsOfNeighbour returns the harms of a neighbour's plan as the main plan lists them.
func harmsOfNeighbour(name string, harms []plans.Harm) []plans.Harm {
	named := slices.Clone(harms)
	for i := range named {
		named[i].Subject = neighbourPrefix(name) + named[i].Subject
	}
	return named
}

// ownHarms picks the harms of a neighbour from those of the main plan, and names them as that neighbour does.
func ownHarms(name string, ofMainPlan []plans.Harm) []plans.Harm {
	var own []plans.Harm
	for _, listed := range ofMainPlan {
		if subject, isOfNeighbour := strings.CutPrefix(listed.Subject, neighbourPrefix(name)); isOfNeighbour {
			own = append(own, plans.Harm{Subject: subject, Detail: listed.Detail, IsDisposable: listed.IsDisposable})
		}
	}
	return own
}

func neighbourPrefix(name string) string { return "in cluster " + name + ", " }

func neighbourLockedError(name string, open *api.Roll) error {
	err := fmt.Errorf("cluster %s shares the machines, and its roll %d of %s is %s", name, open.ID, open.By, open.Status)
	return fault.WithHint(fault.WithCode(fault.Locked, err), "let that roll end first: tidal roll status --cluster "+shelltext.Quote(name))
}

// pairNodes finds the nodes that a neighbour has on the rebooted machines, and adds them to the
// plan's SharedHosts. name and v are the neighbour's name and view. If it seems to share no machine
// at all, pairNodes blocks the plan, because the two clusters probably spell their hosts
// differently.
func (h *hostPlanner) pairNodes(ctx context.Context, name string, v *clusterview.View) {
	h.machines.resolve(ctx, addressesOf(v))
	sharesAny := false
	for _, planned := range h.plan.Nodes {
		own, _ := h.views[0].Node(planned.Node)
		rebootsMachine := planned.Skip == "" && h.plan.IsFirstOnMachine(own.ID)
		for _, other := range v.Nodes {
			isShared := h.machines.same(own.Address, other.Address)
			sharesAny = sharesAny || isShared
			if isShared && rebootsMachine {
				h.plan.SharedHosts = append(h.plan.SharedHosts, plans.SharedHost{Node: own.ID, Cluster: name, OtherNode: other.ID})
			}
		}
	}
	if !sharesAny {
		h.plan.Checks = append(h.plan.Checks, checks.Check{
			Name:   checks.SharedHosts,
			Level:  checks.Block,
			Detail: fmt.Sprintf("cluster %s is said to share the machines, but none of its nodes has the host of one here", name),
			Hint:   "give a machine the same name or address in both clusters",
		})
	}
}

// checkUndeclared blocks the plan if, according to the operator's file, a rebooted machine also
// runs a cluster that is missing from Options.SharesHosts. It contacts no cluster.
func (h *hostPlanner) checkUndeclared(ctx context.Context) error {
	path, err := h.main.Selector.ContextsPath()
	if err != nil {
		return nil //nolint:nilerr // Without a home there are no contexts.
	}
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(file.Clusters)) {
		if name == h.main.Target.Name || slices.Contains(h.plan.Options.SharesHosts, name) {
			continue
		}
		other := file.Clusters[name]
		addresses := addressesInFile(name, &other)
		h.machines.resolve(ctx, addresses)
		rebooted := h.plan.Pick(h.views[0])
		at := slices.IndexFunc(rebooted, func(n clusterview.Node) bool {
			return slices.ContainsFunc(addresses, func(address string) bool { return h.machines.same(n.Address, address) })
		})
		if at < 0 || h.isKnownByAnotherName(&other) {
			continue
		}
		h.plan.Checks = append(h.plan.Checks, checks.Check{
			Name:   checks.SharedHosts,
			Level:  checks.Block,
			Detail: fmt.Sprintf("a reboot of %s would also stop a node of cluster %s", hostOf(rebooted[at].Address), name),
			Hint:   fmt.Sprintf("add --shares-hosts %s, or shares_hosts = [%q] to the cluster's roll in the operator's file", shelltext.Quote(name), name),
		})
	}
	return nil
}

// addressesInFile returns the endpoints of a tidal cluster, or the hosts of a generic one.
func addressesInFile(name string, c *contexts.ClusterContext) []string {
	if !c.IsGeneric() {
		return c.Endpoints
	}
	// Ignore the error, because Read returns the hosts even if the recipe has mistakes.
	conf, _ := recipe.Read(name, &c.Settings)
	var hosts []string
	for id := range c.Nodes {
		if host := conf.Value(id, "host"); host != "" {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// isKnownByAnotherName reports whether the context c is only another name for a tidal cluster that
// the plan already covers. For example, an operator may have one context as an admin and another as
// a reader.
func (h *hostPlanner) isKnownByAnotherName(c *contexts.ClusterContext) bool {
	portOf := func(address string) string {
		_, port, _ := net.SplitHostPort(config.HostPort(address)) // An invalid address has no port.
		return port
	}
	isEndpoint := func(n clusterview.Node) bool {
		return slices.ContainsFunc(c.Endpoints, func(e string) bool { return h.machines.same(e, n.Address) && portOf(e) == portOf(n.Address) })
	}
	return slices.ContainsFunc(h.views, func(v *clusterview.View) bool {
		return v.Kind != clusterview.KindGeneric && (v.ClusterID == c.ClusterID || slices.ContainsFunc(v.Nodes, isEndpoint))
	})
}
