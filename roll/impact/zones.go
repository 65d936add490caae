package impact

import (
	"context"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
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
