package chooser

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/progress"
)

const (
	membersAfter = 200 * time.Millisecond // wait for a ready endpoint before the members are asked
	chooseLimit  = time.Second            // time limit of Choose if no node is ready
	rescueLimit  = 5 * time.Second        // extended limit while only a fallback member may still respond
	silentFor    = time.Minute            // how long Choose remembers not to wait for an unresponsive endpoint
)

// Choose probes the endpoints and orders them, ready nodes first. It has an effect only with
// Options.Choose, Options.Follow or Options.FromFolder. Once a node has responded to Choose,
// further runs do nothing. Its error is a *MixedClustersError, a *ChangedClusterError, the refusal
// of a node that is too old, or the error of ctx.
func (ch *Chooser) Choose(ctx context.Context) error {
	if !ch.ranked || ch.chosen.Load() {
		return nil
	}
	select {
	case ch.choosing <- struct{}{}:
		defer func() { <-ch.choosing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	if ch.chosen.Load() {
		return nil
	}
	if !ch.hasChoice() {
		ch.chosen.Store(true)
		return nil
	}
	s := &survey{ch: ch, ranks: map[string]int{}, answers: make(chan Probe)}
	if ch.o.Hints != nil {
		s.old = ch.o.Hints.Load()
	}
	s.hints = currentHints(s.old, ch.o.Cluster)
	if err := s.run(ctx); err != nil {
		return err
	}
	if s.changed && ctx.Err() != nil {
		return ctx.Err() // the former members had too little time to answer
	}
	ch.adopt(s.hints.Cluster, replaceKnown)
	if order := s.order(); s.ranks[order[0]] > rankFailed {
		ch.begin(order, s)
		s.save()
	}
	if s.changed && ch.o.Changed != nil {
		ch.o.Changed(s.old.Cluster, s.hints.Cluster)
	}
	return nil
}

// hasChoice reports whether a survey could find another node, or has a cluster id to check. With Options.Choose
// it always has the node's release to check.
func (ch *Chooser) hasChoice() bool {
	knowsOthers := len(ch.o.Endpoints) > 1 || ch.o.Hints != nil || ch.o.StoredEndpoints != nil
	return knowsOthers || ch.o.Choose || ch.o.HasSeveralNodes || ch.o.Follow || !ch.o.Cluster.IsZero()
}

// begin takes the result of a survey, and starts the routine probes.
func (ch *Chooser) begin(order []string, s *survey) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.members = ch.usable(s.hints.Members)
	for i := range s.identified {
		ch.recordLocked(&s.identified[i])
	}
	ch.order = order
	ch.chosen.Store(true)
	if !ch.o.Once {
		ch.scheduleLocked(followEvery)
	}
}

// survey holds the answers of one run of Choose, and compares them with each other and with the
// hints. It changes nothing in the Chooser, so a run that fails leaves no trace.
type survey struct {
	ch         *Chooser
	old, hints Hints
	ranks      map[string]int // the rank of every probed address
	first      *Probe         // first answer of an endpoint that is in a cluster
	members    []Probe        // responses from fallback members
	identified []Probe        // all responses with a cluster id
	changed    bool           // the endpoints answer with another id than in the last run
	late       bool           // membersAfter has passed
	overdue    bool           // chooseLimit has passed
	answers    chan Probe
	probes     sync.WaitGroup
}

// run probes all endpoints concurrently, and the other members too if no endpoint is ready within
// 200 ms.
func (s *survey) run(ctx context.Context) error {
	defer s.probes.Wait()
	ctx, cancel := progress.WithTimeout(ctx, rescueLimit)
	defer cancel()
	s.ask(ctx, s.ch.o.Endpoints)
	soon := time.After(membersAfter)
	limit := time.After(chooseLimit)
	for {
		s.ask(ctx, s.formerAddresses())
		waitedForEndpoints := s.late || len(s.awaited()) == 0
		if waitedForEndpoints && !s.awaitsFormerCluster() {
			// Stop at a refusal too. It concerns the client's role, so other nodes would also refuse.
			if best := s.ranks[s.order()[0]]; best == rankReady || best == rankRefused {
				return nil
			}
			s.ask(ctx, s.fallbacks())
		}
		if !s.worthWaiting() && !s.awaitsFormerCluster() {
			return nil
		}
		select {
		case p := <-s.answers:
			if err := s.addAnswer(&p); err != nil {
				return err
			}
		case <-limit:
			s.overdue = true
		case <-soon:
			s.late = true
		case <-ctx.Done():
			return nil
		}
	}
}

// worthWaiting reports whether to keep waiting for unanswered probes. Until chooseLimit has passed,
// the survey waits for all of them. Afterwards it waits only if no node has responded, and then
// only for fallback members and for endpoints whose cluster id must be checked. It need not wait
// for any other endpoint, because calls will try the endpoints anyway.
func (s *survey) worthWaiting() bool {
	answered := s.ranks[s.order()[0]] > rankFailed
	for address, rank := range s.ranks {
		if rank != rankSilent {
			continue
		}
		if !s.overdue {
			return true
		}
		mustCompareID := !s.hints.Cluster.IsZero()
		isFallback := !slices.Contains(s.ch.o.Endpoints, address)
		if !answered && (mustCompareID || isFallback) {
			return true
		}
	}
	return false
}

// ask probes the addresses that were not asked yet.
func (s *survey) ask(ctx context.Context, addresses []string) {
	for _, address := range addresses {
		if _, asked := s.ranks[address]; asked {
			continue
		}
		s.ranks[address] = rankSilent
		s.probes.Go(func() {
			p := s.ch.o.Probe(ctx, address, false)
			if ctx.Err() != nil {
				return
			}
			select {
			case s.answers <- *p:
			case <-ctx.Done():
			}
		})
	}
}

// awaited returns the endpoints that have not answered and are not known to be silent.
func (s *survey) awaited() []string {
	return slices.DeleteFunc(slices.Clone(s.ch.o.Endpoints), func(e string) bool {
		_, silent := s.hints.Silent[e]
		return silent || s.ranks[e] != rankSilent
	})
}

// fallbacks returns the members' addresses that may replace the endpoints.
func (s *survey) fallbacks() []string {
	if s.ch.o.Hints == nil {
		return nil
	}
	return s.ch.usable(s.hints.Members)
}

// addAnswer records the answer p, and returns an error if it reveals a conflict between cluster
// ids, or a node that is too old. Only an endpoint's answer can set the client's cluster id; a fallback member's answer
// cannot.
func (s *survey) addAnswer(p *Probe) error {
	s.ranks[p.Address] = p.rank()
	delete(s.hints.Silent, p.Address)
	id := p.Status.ClusterID
	switch {
	case p.rank() <= rankRefused || id.IsZero():
		return nil
	case !slices.Contains(s.ch.o.Endpoints, p.Address):
		s.members = append(s.members, *p)
	case s.first == nil:
		s.first = p
		if id != s.hints.Cluster {
			if err := s.noteEndpointCluster(p); err != nil {
				return err
			}
		}
	case id != s.hints.Cluster:
		return &MixedClustersError{Endpoints: [2]string{s.first.Address, p.Address}, Clusters: [2]api.ClusterID{s.hints.Cluster, id}}
	}
	if id == s.hints.Cluster {
		if err := api.CheckNodeRelease(p.Status.Node, p.Status.Version); err != nil {
			return err
		}
	}

	listsMembers := id == s.hints.Cluster && len(p.Status.Members) > 0
	mayReplaceMembers := p.Status.Ready || len(s.hints.Members) == 0
	if listsMembers && mayReplaceMembers {
		s.hints.Members = p.Status.Members
	}
	s.identified = append(s.identified, *p)
	return s.checkFormer()
}

// order returns the endpoints, and the members that answered for the same cluster, the best first.
func (s *survey) order() []string {
	out := slices.Clone(s.ch.Route())
	for i := range s.members {
		if p := &s.members[i]; p.Status.ClusterID == s.hints.Cluster && !slices.Contains(out, p.Address) {
			out = append(out, p.Address)
		}
	}
	slices.SortStableFunc(out, func(a, b string) int { return cmp.Compare(s.ranks[b], s.ranks[a]) })
	return out
}

// save stores the hints if they have changed.
func (s *survey) save() {
	for _, e := range s.awaited() {
		s.hints.Silent[e] = time.Now()
	}
	for _, w := range s.formerAddresses() {
		if _, known := s.hints.Silent[w]; !known && s.ranks[w] == rankSilent {
			s.hints.Silent[w] = time.Now()
		}
	}
	h := s.hints
	old := s.old
	sameClusters := h.Cluster == old.Cluster && len(h.Former) == len(old.Former)
	sameAddresses := slices.Equal(h.Members, old.Members) && maps.EqualFunc(h.Silent, old.Silent, time.Time.Equal)
	unchanged := sameClusters && sameAddresses
	if s.ch.o.Hints != nil && !unchanged {
		s.ch.o.Hints.Save(h)
	}
}
