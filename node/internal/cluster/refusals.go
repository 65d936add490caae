package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

const (
	refusalTTL  = 10 * time.Minute // after the last attempt
	maxRefusals = 64
)

// refusals lists the peers that this node refused recently. They keep retrying, so an entry expires
// refusalTTL after the last attempt.
type refusals struct {
	mu struct {
		sync.Mutex
		all      map[refusalKey]api.Refusal
		admitted map[string]api.Incarnation // by node: the incarnation admitted last
	}
}

type refusalKey struct {
	inc  api.Incarnation
	disk api.DiskID
}

func (r *refusals) init() {
	r.mu.all = map[refusalKey]api.Refusal{}
	r.mu.admitted = map[string]api.Incarnation{}
}

// admit removes the refusals of an incarnation that is admitted after all. The first
// admission of an incarnation also removes those of the node's earlier ones. A copy of the
// disk that is refused later stays listed.
func (r *refusals) admit(inc api.Incarnation) {
	r.mu.Lock()
	defer r.mu.Unlock()
	first := r.mu.admitted[inc.Node] != inc
	r.mu.admitted[inc.Node] = inc
	maps.DeleteFunc(r.mu.all, func(of refusalKey, _ api.Refusal) bool {
		return of.inc.Node == inc.Node && (first || of.inc == inc || of.inc.Start == 0)
	})
}

// note records a refusal, and reports whether it is new.
func (r *refusals) note(x api.Refusal, now time.Time) (added bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(now)
	key := refusalKey{x.Incarnation, x.Disk}
	old, known := r.mu.all[key]
	if !known && len(r.mu.all) >= maxRefusals { // the keys come from untrusted hellos
		return false
	}
	x.Since = now
	x.Last = now
	if known {
		x.Since = old.Since
	}
	r.mu.all[key] = x
	return !known
}

func (r *refusals) expireLocked(now time.Time) {
	maps.DeleteFunc(r.mu.all, func(_ refusalKey, x api.Refusal) bool { return now.Sub(x.Last) > refusalTTL })
}

// list returns the refusals, sorted by node. It omits refused certificates, which have no
// incarnation; refusedBy lists those while the connection is down.
func (r *refusals) list(now time.Time) []api.Refusal {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.expireLocked(now)
	heard := maps.Clone(r.mu.all)
	maps.DeleteFunc(heard, func(of refusalKey, _ api.Refusal) bool { return of.inc.Start == 0 })
	return slices.SortedFunc(maps.Values(heard), func(a, b api.Refusal) int {
		return cmp.Or(a.Incarnation.Compare(b.Incarnation), a.Since.Compare(b.Since))
	})
}

// Refused records that this node refused a remote or its request.
func (gt *Gate) Refused(remote wire.Hello, why *api.Error) {
	if !gt.Formed() && remote.Kind == wire.ConnRaft && remote.Cluster == gt.o.Name {
		return // the founders learn of their cluster one after the other, so the remote is not at fault
	}
	x := api.Refusal{
		Node: remote.Incarnation.Node, Incarnation: remote.Incarnation, Disk: remote.Disk, By: gt.o.Node,
		Reason: why.Message, Hint: why.Hint,
	}
	if gt.refusals.note(x, time.Now().UTC()) {
		e := api.Event{Kind: api.EventNodeRefused, Member: x.Node, From: gt.o.Node, Why: x.Reason}
		log := gt.o.Log
		if x.Incarnation.Start != 0 { // the remote sent a hello
			e.Incarnation = &x.Incarnation
			log = log.With("peer_incarnation", x.Incarnation.String(), "disk", x.Disk.String())
		}
		gt.o.Events(e)
		log.Warn("node refused", "peer", x.Node, "reason", x.Reason, "hint", x.Hint)
	}
}

// Fenced handles a member's report that this node's disk is outdated or replaced. The node loses its
// lease and stops serving, permanently.
func (gt *Gate) Fenced(by api.Incarnation, why *api.Error) {
	gt.lease.fenced.Store(&api.Error{
		Code: api.CodeWrongDisk, Hint: why.Hint,
		Message: fmt.Sprintf("node %s takes no part in the cluster: %s refuses it: %s", gt.o.Node, by, why.Message),
	})
	if err := gt.writeFence(gt.lease.fenced.Load()); err != nil {
		gt.o.Log.Error("fence not stored", "error", err)
	}
	gt.o.Log.Error("this node takes no part in the cluster any more", "peer_incarnation", by.String(), "reason", why.Message, "hint", why.Hint)
	own := gt.o.Identity.Incarnation
	gt.o.Events(api.Event{Kind: api.EventNodeRefused, Member: gt.o.Node, Incarnation: &own, From: by.Node, Why: why.Message})
	gt.lease.setLease(leaseState{why: fmt.Sprintf("%s refuses this node", by)})
}

// Fence returns the reason that this node is fenced, or nil.
func (gt *Gate) Fence() error {
	if why := gt.lease.fenced.Load(); why != nil {
		return why
	}
	return nil
}

// refusedBy returns the current refusals of this node by its peers, and of their certificates by this node.
func (gt *Gate) refusedBy(now time.Time) []api.Refusal {
	var out []api.Refusal
	for _, m := range gt.roster.members() {
		if m.Node == gt.o.Node {
			continue
		}
		why := gt.o.Net.Refusal(m.Node)
		if why == nil {
			continue
		}
		x := api.Refusal{
			Node: gt.o.Node, Incarnation: gt.o.Identity.Incarnation, Disk: gt.o.Identity.Disk, By: m.Node,
			Reason: why.Message, Hint: why.Hint, Since: now, Last: now,
		}
		if why.Code == api.CodeUnauthorized { // the peer's incarnation is unknown, since it sent no hello
			x.Node = m.Node
			x.Incarnation = api.Incarnation{Node: m.Node}
			x.Disk = api.DiskID{}
			x.By = gt.o.Node
		}
		out = append(out, x)
	}
	return out
}

// RefusedBy returns one message for each reason for which peers refuse this node, or this node their certificates.
func (gt *Gate) RefusedBy() []string {
	// reason to the other nodes
	by := map[string][]string{}
	of := map[string][]string{}
	for _, x := range gt.refusedBy(time.Time{}) {
		reason := x.Reason
		if x.Hint != "" {
			reason += "; " + x.Hint
		}
		if x.By == gt.o.Node {
			of[reason] = append(of[reason], x.Node)
		} else {
			by[reason] = append(by[reason], x.By)
		}
	}
	var out []string
	for _, reason := range slices.Sorted(maps.Keys(by)) {
		who := "node " + by[reason][0] + " refuses"
		if n := by[reason]; len(n) > 1 {
			who = "nodes " + strings.Join(n, ", ") + " refuse"
		}
		out = append(out, who+" this node: "+reason)
	}
	for _, reason := range slices.Sorted(maps.Keys(of)) {
		out = append(out, "this node refuses the certificate of "+strings.Join(of[reason], ", ")+": "+reason)
	}
	return out
}
