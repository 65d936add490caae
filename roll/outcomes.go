package roll

import (
	"cmp"
	"maps"
	"slices"
)

// Action says what a roll has done to a node.
type Action string

// These are the actions.
const (
	Rebooted    Action = "rebooted"
	Restarted   Action = "restarted"
	LeftRunning Action = "left running"
)

// Outcome is the result for a node that a roll with reboots has finished.
type Outcome struct {
	Node   string `json:"node"` // A node of another cluster on the same machines is named CLUSTER/NODE.
	Action Action `json:"action"`
	// RestartedBy is "a package" or "its handover" if that is known to have restarted the node. The roll may have
	// restarted or rebooted it afterwards too.
	RestartedBy string `json:"restarted_by,omitempty"`
	// Replaced names the file for whose sake the node was restarted after a patch.
	Replaced string `json:"replaced,omitempty"`
	// ReplacedUnknown is the reason why tidal could not tell whether the node runs a replaced file.
	ReplacedUnknown string `json:"replaced_unknown,omitempty"`
	// StillReplaced names a replaced file that the node runs even after its restart.
	StillReplaced string `json:"still_replaced,omitempty"`
	// Packages lists what the node's machine has installed, each as "NAME VERSION". MorePackages counts those
	// beyond the first hundred. Of several nodes on one machine, only one has the list.
	Packages        []string `json:"packages,omitempty"`
	MorePackages    int      `json:"more_packages,omitempty"`
	PackagesUnknown string   `json:"packages_unknown,omitempty"`
	// KeptBack names the packages that are not on hold, and whose upgrades the patch has left out. KeptBackUnknown is the
	// reason why tidal could not ask for those.
	KeptBack        string `json:"kept_back,omitempty"`
	KeptBackUnknown string `json:"kept_back_unknown,omitempty"`
	// OtherServices lists the systemd units on the node's machine that belong to no node of the roll, and still run a
	// replaced file. OtherServicesUnknown is the reason why tidal could not ask for those.
	OtherServices        []string `json:"other_services,omitempty"`
	OtherServicesUnknown string   `json:"other_services_unknown,omitempty"`
}

// actionOn returns what the roll has done to a node that is done. One that the roll meant to leave running
// may have restarted all the same, through a switchover or the script of a package.
func (n *nodeRecords) actionOn(planned *Planned) Action {
	data := n.entryOf(planned.Node).data
	hasSameProcess := data.After == "" || !n.sources.hasRestartedSincePlan(planned.Node, data.After, data.Source)
	switch {
	case data.LeftRunning && hasSameProcess:
		return LeftRunning
	case !data.LeftRunning && !data.Patch.ServiceOnly && n.plan.Options.Reboots():
		return Rebooted
	}
	return Restarted
}

// leftRunning returns the nodes that were not restarted because the roll's condition did not hold.
func (n *nodeRecords) leftRunning() []string {
	var ids []string
	for i := range n.plan.Nodes {
		if planned := &n.plan.Nodes[i]; planned.Skip == "" && n.actionOn(planned) == LeftRunning {
			ids = append(ids, planned.Node)
		}
	}
	return slices.Sorted(slices.Values(ids))
}

// outcomes returns the result for each finished node, if the roll reboots machines.
func (n *nodeRecords) outcomes() []Outcome {
	if !n.plan.Options.Reboots() {
		return nil
	}

	var outcomes []Outcome
	for i := range n.plan.Nodes {
		planned := &n.plan.Nodes[i]
		entry := n.entryOf(planned.Node)
		if entry.state != StateDone {
			continue
		}
		patch := entry.data.Patch
		outcomes = append(outcomes, Outcome{
			Node:            planned.Node,
			Action:          n.actionOn(planned),
			RestartedBy:     patch.RestartedBy,
			OtherServices:   patch.OtherServices,
			Replaced:        patch.Replaced,
			ReplacedUnknown: patch.ReplacedUnknown,
			StillReplaced:   patch.StillReplaced,
			Packages:        patch.Packages,
			MorePackages:    patch.MorePackages,
			PackagesUnknown: patch.PackagesUnknown,
			KeptBack:        patch.KeptBack,
			KeptBackUnknown: patch.KeptBackUnknown,

			OtherServicesUnknown: patch.OtherServicesUnknown,
		})
	}
	slices.SortFunc(outcomes, func(a, b Outcome) int { return cmp.Compare(a.Node, b.Node) })
	return outcomes
}

// addNeighbours adds the results of the other clusters on the machines to a report.
func (r *Runner) addNeighbours(report *Report) {
	for _, name := range slices.Sorted(maps.Keys(r.Neighbours)) {
		ofNeighbour := r.Neighbours[name].finalReport
		if ofNeighbour == nil {
			continue
		}
		for _, outcome := range ofNeighbour.Outcomes {
			outcome.Node = name + "/" + outcome.Node
			report.Outcomes = append(report.Outcomes, outcome)
		}
		for _, note := range ofNeighbour.NotCompared {
			report.NotCompared = append(report.NotCompared, "in cluster "+name+" "+note)
		}
		for _, loss := range ofNeighbour.AcceptedLosses {
			report.AcceptedLosses = append(report.AcceptedLosses, loss+" in cluster "+name)
		}
		for _, outdated := range ofNeighbour.Outdated {
			outdated.Node = name + "/" + outdated.Node
			report.Outdated = append(report.Outdated, outdated)
		}
	}
}

// maxReportedPackages keeps the report of a large cluster within the size that the journal takes.
const maxReportedPackages = 2000

// limitPackages replaces the lists of packages by their counts once the report has listed enough.
func (r *Report) limitPackages() {
	room := maxReportedPackages
	for i := range r.Outcomes {
		outcome := &r.Outcomes[i]
		kept := min(len(outcome.Packages), room)
		outcome.MorePackages += len(outcome.Packages) - kept
		outcome.Packages = outcome.Packages[:kept]
		room -= kept
	}
}
