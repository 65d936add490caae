package backup

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// silentLimit is the time after which a member that its peers do not hear counts as down, in milliseconds.
const silentLimit = 2000

// view holds the facts that a backup knows about the cluster.
type view struct {
	*sources

	status      api.Status           // the latest, which a quorum need not have confirmed
	tables      map[string]api.Table // those at the start, with their latest placement
	unconfirmed string               // why no quorum confirmed the list of tables; "" if one did
	// applied has the applied index of each table, by the address of a source that was asked for them.
	applied map[string]map[string]uint64
}

func newView(cl *client.Client) *view {
	return &view{sources: newSources(cl), tables: map[string]api.Table{}, applied: map[string]map[string]uint64{}}
}

// load reads the members and the tables. It waits for a quorum to confirm them only while one seems to be up.
func (v *view) load(ctx context.Context) (err error) {
	if v.status, err = v.cl.Status(ctx); err != nil {
		return err
	}
	began := time.Now()
	for round := 1; ; round++ {
		v.probe(ctx, &v.status)
		limited, cancel := progress.WithTimeout(ctx, time.Duration(round)*shortPatience)
		fresh, err := v.cl.FreshStatus(limited)
		cancel()
		if err == nil {
			v.status = fresh
			v.unconfirmed = ""
			break
		}
		if ctx.Err() != nil || v.status.ClusterID.IsZero() {
			return errors.Join(ctx.Err(), err)
		}
		v.unconfirmed = "no quorum confirms the list of tables: " + reasonOf(err)
		v.refresh(ctx)
		if down, fatal := v.downAmong(v.metaVoters()); fatal {
			v.unconfirmed = "no quorum confirms the list of tables: " + describeDown(down)
			break
		}
		if time.Since(began) > patience {
			break
		}
		sleep.For(ctx, roundPause)
	}
	for _, t := range v.status.Tables {
		v.tables[t.Name] = t
	}
	v.probe(ctx, &v.status)
	v.await(ctx, patience)
	return ctx.Err()
}

// listerFirst returns the sources that answer. The first is the node that listed the tables, whose metadata is as new as that list.
func (v *view) listerFirst() []source {
	all := v.answering()
	if i := slices.IndexFunc(all, func(s source) bool { return s.node == v.status.Node }); i > 0 {
		all[0], all[i] = all[i], all[0]
	}
	return all
}

// listAgain adds the tables that have become visible since load, as they do with a new grant.
func (v *view) listAgain(ctx context.Context) (failed error) {
	for _, s := range v.listerFirst() {
		limited, cancel := progress.WithTimeout(ctx, api.Patience)
		status, err := v.cl.StatusOf(limited, s.address)
		cancel()
		if err != nil {
			failed = err
			continue
		}
		for _, t := range status.Tables {
			if _, known := v.tables[t.Name]; !known {
				v.tables[t.Name] = t
			}
		}
		return nil
	}
	return failed
}

// refresh updates the members and the placement from the first node that answers.
func (v *view) refresh(ctx context.Context) {
	v.probe(ctx, &v.status)
	v.await(ctx, shortPatience)
	for _, s := range v.answering() {
		limited, cancel := progress.WithTimeout(ctx, shortPatience)
		status, err := v.cl.StatusOf(limited, s.address)
		cancel()
		if err != nil || status.ClusterID != v.status.ClusterID {
			continue
		}
		v.status = status
		for _, t := range status.Tables {
			if _, known := v.tables[t.Name]; known {
				v.tables[t.Name] = t
			}
		}
		return
	}
}

func (v *view) metaVoters() (nodes []string) {
	for _, m := range v.status.Members {
		if m.Voter {
			nodes = append(nodes, m.Node)
		}
	}
	return nodes
}

// voters returns the sorted nodes of a table's voters.
func (v *view) voters(table string) (nodes []string) {
	for _, r := range v.tables[table].Replicas {
		if r.Voter {
			nodes = append(nodes, r.Node)
		}
	}
	slices.Sort(nodes)
	return nodes
}

// dependency names what a table needs in order to be read: its voters, or any node at all while none answers.
func (v *view) dependency(table string) string {
	if len(v.answering()) == 0 {
		return ""
	}
	return strings.Join(v.voters(table), ",")
}

// downAmong returns the voters that seem to be down. fatal reports that the others are no quorum.
func (v *view) downAmong(voters []string) (down []string, fatal bool) {
	answering := v.answering()
	for _, m := range v.status.Members {
		if m.Node == v.status.Node || !slices.Contains(voters, m.Node) || slices.ContainsFunc(answering, func(s source) bool { return s.node == m.Node }) {
			continue
		}
		// Without a quorum of the metadata, no lease ends.
		if !m.Live || (m.Silent != nil && *m.Silent > silentLimit) || (m.Silent == nil && v.unconfirmed != "") {
			down = append(down, m.Node)
		}
	}
	return down, len(down) > 0 && 2*len(down) >= len(voters)
}

func describeDown(nodes []string) string {
	if len(nodes) == 1 {
		return "node " + nodes[0] + " is down"
	}
	return "node " + strings.Join(nodes, " and node ") + " are down"
}

// holds reports whether a node has a replica of a table.
func (v *view) holds(node, table string) bool {
	return slices.ContainsFunc(v.tables[table].Replicas, func(r api.Replica) bool { return r.Node == node })
}

// sourcesOf returns the sources of a table, best first. Among the healthy ones, followers come before the owner, and that
// before the nodes that would relay.
func (v *view) sourcesOf(table string) []source {
	rank := func(s source) int {
		switch {
		case s.node == v.tables[table].Owner:
			return 3*s.grade() + 1
		case v.holds(s.node, table):
			return 3 * s.grade()
		}
		return 3*s.grade() + 2
	}
	all := v.answering()
	slices.SortStableFunc(all, func(a, b source) int { return rank(a) - rank(b) })
	relays := 0
	return slices.DeleteFunc(all, func(s source) bool { // all relays ask the same replicas
		if v.holds(s.node, table) {
			return false
		}
		relays++
		return relays > 2
	})
}

// newestFirst returns the sources of a table that has no quorum, by the progress of their replicas.
func (v *view) newestFirst(ctx context.Context, table string) []source {
	all := v.sourcesOf(table)
	for _, s := range all {
		if v.applied[s.address] != nil {
			continue
		}
		limited, cancel := progress.WithTimeout(ctx, shortPatience)
		local, _ := v.cl.LocalStatus(limited, s.address) // without an answer it comes last
		cancel()
		v.applied[s.address] = map[string]uint64{}
		for _, t := range local.Tables {
			v.applied[s.address][t.Name] = t.Applied
		}
	}
	slices.SortStableFunc(all, func(a, b source) int { return cmp.Compare(v.applied[b.address][table], v.applied[a.address][table]) })
	return all
}
