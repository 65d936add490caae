package harm

import (
	"context"
	"slices"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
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

func warnOfZone(notes shell.Notes, before, after, stopped string) {
	if before == "" && after != "" {
		notes.Notef("warning: after this, the loss of zone %s would stop %s", after, stopped)
	}
}

// WarnOfRemoval warns if the members that stay depend on one zone.
func WarnOfRemoval(notes shell.Notes, members []api.Member, removed []string) {
	staying := slices.DeleteFunc(slices.Clone(members), func(m api.Member) bool { return slices.Contains(removed, m.Node) })
	warnOfZone(notes, vitalZone(members, api.DefaultReplicas), vitalZone(staying, api.DefaultReplicas), "the cluster")
}

// WarnOfCount warns if a table would depend on one zone with so many replicas.
func WarnOfCount(ctx context.Context, notes shell.Notes, cl *client.Client, name string, replicas int) {
	s, _ := cl.Status(ctx) // the change reports a failure
	t, _ := cl.Table(ctx, name)
	warnOfZone(notes, vitalZone(s.Members, len(t.Replicas)), vitalZone(s.Members, replicas), "table "+name)
}

// WarnOfMove warns if a table would depend on one zone after the move of a replica.
func WarnOfMove(ctx context.Context, notes shell.Notes, cl *client.Client, name, from, to string) {
	s, _ := cl.Status(ctx) // the change reports a failure
	t, _ := cl.Table(ctx, name)
	var before, after []api.Member
	for _, m := range s.Members {
		holds := slices.ContainsFunc(t.Replicas, func(r api.Replica) bool { return r.Node == m.Node && r.Voter })
		if holds {
			before = append(before, m)
		}
		if (holds && m.Node != from) || m.Node == to {
			after = append(after, m)
		}
	}
	warnOfZone(notes, vitalZone(before, len(before)), vitalZone(after, len(after)), "table "+name)
}
