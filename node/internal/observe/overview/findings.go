package overview

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/plural"
	"tidal/node/rules/finding"
)

// farBehind is the number of entries that a voter may lack of those that were committed rateWindow ago. Newer entries do not
// count, because heavy writes keep many in flight.
const farBehind = 1000

// judgeLag counts a replica's lag for its node. now and before are the table's frontiers in the two samples.
func (scan *tableScan) judgeLag(table *wire.Table, r indexedReplica, applied, now, before uint64) {
	n := &scan.now[r.node]
	n.lag = max(n.lag, int64(now)-int64(applied))

	if !r.voter || applied+farBehind >= now {
		return
	}
	if !scan.canJudgeLagOf(table) {
		scan.undecided = true
		return
	}

	// Compare with the earlier sample, so that writes in flight are not lag.
	if applied+farBehind < before {
		n.behind++
	}
}

// canJudgeLagOf reports whether the samples show if a voter of the table stays behind. They must be
// far enough apart. The table must also be unchanged since the newest sample, because a replica
// that was still being copied then may have caught up and become a voter.
func (scan *tableScan) canJudgeLagOf(table *wire.Table) bool {
	if scan.secondsBetweenSamples < rateWindow.Seconds() {
		return false
	}
	sampledTable, _ := scan.sampledView.Table(table.ID)
	return sampledTable == table // a change replaces the table's record
}

// nodeFindings reports the broken links between live nodes, and the nodes whose voters stay behind.
func (scan *tableScan) nodeFindings(reports map[string]nodeReport) (out []api.Finding) {
	for i, m := range scan.members {
		peers := slices.DeleteFunc(strings.Fields(reports[m.Node].unreached), func(peer string) bool {
			number, known := scan.numbers[peer]
			stateShowsFault := !known || !scan.now[number].heard
			return stateShowsFault || scan.hasStartedSinceSample(peer)
		})
		if len(peers) > 0 {
			text := fmt.Sprintf("a link is broken: node %s cannot reach %s", m.Node, strings.Join(peers, ", "))
			out = append(out, api.Finding{Kind: finding.Link, Node: m.Node, Text: text})
		}
		if n := &scan.now[i]; n.behind > 0 {
			text := fmt.Sprintf("node %s is up to %s behind in %s", m.Node, plural.Count(n.lag, "entry"), countTables(n.behind))
			out = append(out, api.Finding{Kind: finding.Lag, Node: m.Node, Text: text})
		}
	}
	return out
}

// hasStartedSinceSample reports whether a node's lease belongs to a process that had none in the newest sample. If
// a peer could not reach the node then, that was because the node was down, and says nothing about the link.
func (scan *tableScan) hasStartedSinceSample(node string) bool {
	sampledLease, _ := scan.sampledView.Lease(node)
	currentLease, _ := scan.view.Lease(node)
	return sampledLease.Incarnation != currentLease.Incarnation
}

// vitalZone returns a zone whose loss would cost a group its quorum, or "". It ignores a group that survives the loss of no node.
func (scan *tableScan) vitalZone(all []indexedReplica) string {
	voters := 0
	live := 0
	inZone := map[string]int{}
	for _, r := range all {
		if r.voter {
			voters++
		}
		if n := &scan.now[r.node]; r.voter && r.current && n.heard {
			live++
			inZone[n.zone]++
		}
	}
	spare := live - (voters/2 + 1)
	for _, r := range all {
		if zone := scan.now[r.node].zone; zone != "" && spare > 0 && inZone[zone] > spare {
			return zone
		}
	}
	return ""
}

// zoneFindings reports the zones whose loss would stop the cluster or a table. With two zones no placement avoids that, so
// the finding counts as planned.
func (scan *tableScan) zoneFindings() (out []api.Finding) {
	var zones []string
	var metadata []indexedReplica
	for i, m := range scan.members {
		metadata = append(metadata, indexedReplica{node: int16(i), voter: m.Voter, current: true})
		if m.Zone != "" && !slices.Contains(zones, m.Zone) {
			zones = append(zones, m.Zone)
		}
	}
	if len(zones) < 2 {
		return nil
	}
	for _, zone := range zones {
		f := api.Finding{Kind: finding.Zone, Text: "the loss of zone " + zone + " would stop "}
		switch {
		case zone == scan.vitalZone(metadata):
			f.Text += "the cluster"
		case scan.vital[zone] > 0:
			f.Text += countTables(scan.vital[zone])
		default:
			continue
		}
		if len(zones) == 2 {
			f.Kind = finding.TwoZones
			f.Planned = true
			f.Text += "; add a third zone"
		}
		out = append(out, f)
	}
	return out
}

// addMisplaced counts a table that has one replica, or whose owner is outside its preferred zones.
func addMisplaced(misplaced *api.Misplaced, x *tableRow) {
	if x.voters == 1 {
		misplaced.OneReplica.Add(x.table.Name)
	}
	// An owner has a lease, so it is among the members.
	preferred := cmp.Or(x.table.Zones, x.index.view.Defaults.PreferredZones)
	if x.owner != noNode && preferred.Excludes(x.index.members[x.owner].Zone) {
		misplaced.FarOwner.Add(x.table.Name)
	}
}

// unfinished reports the procedures that an operator has yet to finish.
func unfinished(v *meta.View) (out []api.Finding) {
	if r := api.Rotation(v.Rotation); r.Active() {
		out = append(out, api.Finding{Kind: finding.Rotation, Planned: true, Text: "a rotation of the authority is in phase " + r.Phase})
	}
	if v.Possible() > v.Level && v.OpenRoll() == nil {
		text := fmt.Sprintf("the upgrade to feature level %d waits for `tidal cluster finalize`", v.Possible())
		out = append(out, api.Finding{Kind: finding.Finalize, Planned: true, Text: text})
	}
	return out
}

func countTables(n int) string {
	if n == 1 {
		return "1 table"
	}
	return fmt.Sprintf("%d tables", n)
}
