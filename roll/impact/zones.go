package impact

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// vitalZone returns a zone whose loss costs the quorum, however so many replicas are spread over the members, or "".
func vitalZone(members []api.Member, replicas int) (zone string) {
	replicas = min(replicas, len(members))
	mayFail := (replicas - 1) / 2
	placed := 0
	inZone := map[string]int{}
	for _, m := range members {
		inZone[m.Zone]++
		if m.Zone == "" || inZone[m.Zone] <= mayFail {
			placed++
		} else {
			zone = m.Zone
		}
	}
	if mayFail == 0 || placed >= replicas {
		return ""
	}
	return zone
}

// zoneWarnings compares the vital zones before and after a change. A dependence that exists already
// is a finding of the status, and no harm of the change.
func zoneWarnings(before, after, stopped string) []string {
	if before != "" || after == "" {
		return nil
	}
	return []string{"after this, the loss of zone " + after + " would stop " + stopped}
}

// WarnOfRemoval warns if the members that stay depend on one zone.
func WarnOfRemoval(notes phrase.Notes, members []api.Member, removed []string) {
	warn(notes, removalWarnings(members, removed))
}

func removalWarnings(members []api.Member, removed []string) []string {
	staying := slices.DeleteFunc(slices.Clone(members), func(m api.Member) bool { return slices.Contains(removed, m.Node) })
	return zoneWarnings(vitalZone(members, api.DefaultReplicas), vitalZone(staying, api.DefaultReplicas), "the cluster")
}

// WarnOfCount warns if a table would depend on one zone with so many replicas, and of broken links.
func WarnOfCount(ctx context.Context, notes phrase.Notes, cl *client.Client, name string, replicas int) {
	s, _ := cl.Status(ctx) // the change reports a failure
	t, _ := cl.Table(ctx, name)
	warn(notes, countWarnings(s.Members, &t, replicas))
	WarnOfLinks(ctx, notes, cl)
}

func countWarnings(members []api.Member, t *api.Table, replicas int) []string {
	return zoneWarnings(vitalZone(members, len(t.Replicas)), vitalZone(members, replicas), "table "+t.Name)
}

// WarnOfMove warns if a table would depend on one zone after the move of a replica, and of broken links.
func WarnOfMove(ctx context.Context, notes phrase.Notes, cl *client.Client, name, from, to string) {
	s, _ := cl.Status(ctx) // the change reports a failure
	t, _ := cl.Table(ctx, name)
	warn(notes, moveWarnings(s.Members, &t, from, to))
	WarnOfLinks(ctx, notes, cl, from)
}

func moveWarnings(members []api.Member, t *api.Table, from, to string) []string {
	var before, after []api.Member
	for _, m := range members {
		holds := slices.ContainsFunc(t.Replicas, func(r api.Replica) bool { return r.Node == m.Node && r.Voter })
		if holds {
			before = append(before, m)
		}
		if (holds && m.Node != from) || m.Node == to {
			after = append(after, m)
		}
	}
	return zoneWarnings(vitalZone(before, len(before)), vitalZone(after, len(after)), "table "+t.Name)
}

// zonesLevel is the feature level from which a cluster stores preferred zones.
const zonesLevel = 4

// CheckZones refuses a list that the cluster cannot store, or with a zone that no node has. It warns of a zone that the cluster
// cannot lose.
func CheckZones(ctx context.Context, notes phrase.Notes, cl *client.Client, wanted *api.Zones) error {
	if wanted == nil || *wanted == "" {
		return nil
	}
	level, err := cl.Level(ctx)
	if err != nil {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	if level.Level < zonesLevel {
		err = fault.WithCode(fault.Refused, fmt.Errorf("preferred zones need feature level %d", zonesLevel))
		return fault.WithHint(err, "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone)")
	}

	status, err := cl.BestStatus(ctx, api.TableQuery{Limit: 1})
	if err != nil {
		return fmt.Errorf("ask for the zones: %w", err)
	}

	var known []string
	for _, m := range status.Members {
		if m.Zone != "" && !slices.Contains(known, m.Zone) {
			known = append(known, m.Zone)
		}
	}
	slices.Sort(known)
	for _, zone := range wanted.List() {
		if !slices.Contains(known, zone) {
			return unknownZone(zone, known)
		}
	}

	if status.Window == nil {
		return nil
	}
	for _, f := range status.Window.Findings {
		if f.Kind == "zone" || f.Kind == "two-zones" {
			notes.Notef("warning: %s", f.Text)
		}
	}
	return nil
}

func unknownZone(zone string, known []string) error {
	err := fault.WithCode(fault.Refused, fmt.Errorf("no node is in zone %s", zone))
	if len(known) == 0 {
		return fault.WithHint(err, "no node has a zone: set node.zone in each node's configuration, and run `tidal roll`")
	}
	return fault.WithHint(err, "the zones are "+strings.Join(known, ", "))
}
