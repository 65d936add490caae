package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
)

// These are the timeouts of an overview. A timeout for a request counts only the time without
// progress.
const (
	nextAfter   = 200 * time.Millisecond  // delay before a hedged request to the next node
	statusLimit = 8 * time.Second         // for the status of one node
	betterLimit = 1500 * time.Millisecond // wait for a better status after the first
	silentGrace = 600 * time.Millisecond  // for the local status of a member without heartbeats
	localLimit  = time.Second             // for the local statuses of the other members
	lagWait     = 2 * time.Second         // wait before asking again; see api.Window.LagUndecided
	checkWait   = 5 * time.Second         // for a node that checks its installed binary
	rollLimit   = 1500 * time.Millisecond // for the newest roll
)

// Source provides the data for an overview. *Client implements it.
type Source interface {
	Endpoints() []string
	Window(ctx context.Context, endpoint string, q api.TableQuery) (api.Status, error)
	Brief(ctx context.Context, endpoint string) (api.LocalStatus, error)
}

// Overview returns the state of the cluster, with the tables that q selects. See Look.
func (c *Client) Overview(ctx context.Context, q api.TableQuery) (*api.Overview, error) {
	return Look(ctx, c, q)
}

// Look returns an overview of the cluster.
//
// It asks the endpoints for the cluster's status, 200 ms apart, and then asks any other members
// that are listed in the responses. It stops at the first node that is in contact with a quorum and
// the metadata leader, or else uses the best response. If a responding node is refused by its
// peers, the overview lists those refusals. Finally Look fetches each member's local status.
// q.Limit may exceed api.MaxWindow.
//
// If the query asks for tables, Look does three more things. It reads the newest roll, provided that
// src is a *Client. If it is too early to tell whether a replica lags, or a table has no owner, it asks
// again after 2 s. And it waits up to 5 s for a node that is checking a binary which somebody has just put at its path.
func Look(ctx context.Context, src Source, q api.TableQuery) (*api.Overview, error) {
	best, err := bestStatus(ctx, src, q)
	if err != nil {
		return nil, err
	}
	if q.Limit > 0 && needsSecondLook(best.status.Window) {
		sleep.For(ctx, lagWait)
		if best, err = bestStatus(ctx, src, q); err != nil {
			return nil, err
		}
	}
	s := &best.status
	o := &api.Overview{Status: *s}
	if c, ok := src.(*Client); ok {
		c.openTunnel(ctx, s.Members)
		if q.Limit > 0 && s.HearsQuorum() {
			o.Roll = c.newestRoll(ctx, best.from)
		}
	}
	locals := askMembers(ctx, src, s)
	o.At = time.Now()
	o.Age = o.At.Sub(best.at)
	for i := range s.Members {
		o.Members = append(o.Members, o.View(&s.Members[i], locals[i].status, locals[i].failure))
	}

	if q.Limit > 0 {
		awaitNextStarts(ctx, src, o)
	}
	return o, nil
}

// needsSecondLook reports whether a status may show only a passing moment. A healthy table has no owner for a moment after
// its creation, and during a handover.
func needsSecondLook(w *api.Window) bool {
	return w != nil && (w.LagUndecided || w.States[api.TableNoOwner] > 0)
}

// awaitNextStarts adds the results of the pending checks of installed binaries to an overview.
// Otherwise a script that installs a binary and then asks for the status would learn nothing.
func awaitNextStarts(ctx context.Context, src Source, o *api.Overview) {
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()

	for _, member := range o.Members {
		local := member.Local
		// Each trial begins with such a check, and a screen that follows the roll should not wait for it.
		if local == nil || member.Lease == nil || local.OnTrial {
			continue
		}
		for local.NextStart != nil && local.NextStart.Pending && sleep.For(ctx, nextAfter) {
			if now, err := src.Brief(ctx, member.Lease.Address); err == nil {
				local.NextStart = now.NextStart
				local.ConfigProblem = now.ConfigProblem
			}
		}
	}
}

// newestRoll returns the newest roll, or nil if there is none or the read fails. It ignores errors
// because the read needs a quorum, and an overview must work without one.
func (c *Client) newestRoll(ctx context.Context, endpoint string) *api.Roll {
	ctx, cancel := progress.WithTimeout(ctx, rollLimit)
	defer cancel()
	var r api.Roll
	if c.callEndpoint(ctx, endpoint, call{method: http.MethodGet, path: "/v1/rolls/" + rollPath(0)}, &r) != nil {
		return nil
	}
	return &r
}

// moreTables appends further tables to a.status until it has as many as q asks for. One response
// holds at most api.MaxWindow tables.
func moreTables(ctx context.Context, src Source, a *statusAnswer, q api.TableQuery) error {
	s := &a.status
	if s.Window == nil {
		return nil
	}
	firstOffset := q.Offset
	wanted := min(q.Limit, s.Window.Matched-firstOffset)
	for len(s.Tables) < wanted {
		q.Offset = firstOffset + len(s.Tables)
		q.Limit = min(wanted-len(s.Tables), api.MaxWindow)
		next, err := src.Window(ctx, a.from, q)
		if err != nil {
			return err
		}
		if len(next.Tables) == 0 { // tables were dropped meanwhile
			return nil
		}
		s.Tables = append(s.Tables, next.Tables...)
	}
	return nil
}

// statusAnswer is one node's response to a status request.
type statusAnswer struct {
	from   string // address
	status api.Status
	at     time.Time
	err    error
}

// BestStatus returns the status from the best-informed node, with the tables that q selects. Unlike
// Overview it fetches no local statuses. The limit may exceed api.MaxWindow.
func (c *Client) BestStatus(ctx context.Context, q api.TableQuery) (api.Status, error) {
	best, err := bestStatus(ctx, c, q)
	if err != nil {
		return api.Status{}, err
	}
	return best.status, nil
}

// bestStatus returns the status from the best-informed node.
func bestStatus(ctx context.Context, src Source, q api.TableQuery) (*statusAnswer, error) {
	if c, ok := src.(*Client); ok {
		if err := c.Choose(ctx); err != nil {
			return nil, err
		}
	}
	first := q
	first.Limit = min(q.Limit, api.MaxWindow)
	a, refusals, err := firstStatus(ctx, src, first)
	if err != nil {
		return nil, err
	}
	a = leaderStatus(ctx, src, first, a)
	// Add the refusals that other nodes have reported, because a node lists only those in which it
	// is involved.
	for _, r := range refusals {
		same := func(x api.Refusal) bool { return x.Incarnation == r.Incarnation && x.By == r.By }
		if !slices.ContainsFunc(a.status.Refusals, same) {
			a.status.Refusals = append(a.status.Refusals, r)
		}
	}
	return a, moreTables(ctx, src, a, q)
}

// leaderStatus asks the metadata leader for its status, if best comes from a node that is in
// contact with the leader. Otherwise, or if the request fails, it returns best.
func leaderStatus(ctx context.Context, src Source, q api.TableQuery, best *statusAnswer) *statusAnswer {
	if knowledge(&best.status) != knowsLeader {
		return best
	}
	for i := range best.status.Members {
		m := &best.status.Members[i]
		if m.Node != best.status.MetaLeader {
			continue
		}
		call, end := progress.WithTimeout(ctx, localLimit)
		defer end()
		s, err := src.Window(call, addressOf(m), q)
		if err == nil && knowledge(&s) == knowsAll && s.ClusterID == best.status.ClusterID {
			return &statusAnswer{from: addressOf(m), status: s, at: time.Now()}
		}
	}
	return best
}

// firstStatus returns the first response from a node in contact with the metadata leader, or else
// the best response. If any responding nodes are refused by their peers, it also returns those
// refusals.
func firstStatus(ctx context.Context, src Source, q api.TableQuery) (*statusAnswer, []api.Refusal, error) {
	ctx, cancel := progress.WithTimeout(ctx, 2*statusLimit)
	defer cancel()
	var (
		queue        = slices.Clone(src.Endpoints())
		answers      = make(chan statusAnswer)
		best         *statusAnswer
		refusals     []api.Refusal
		failed       []error
		asked, ended int
		enough       <-chan time.Time
	)
	next := time.NewTimer(0)
	defer next.Stop()
	for ended < len(queue) && ctx.Err() == nil {
		select {
		case <-next.C:
			if asked < len(queue) {
				go askStatus(ctx, src, queue[asked], q, answers)
				asked++
				next.Reset(nextAfter)
			}
		case a := <-answers:
			ended++
			next.Reset(0)
			if a.err != nil {
				failed = append(failed, a.err)
				continue
			}
			refusals = append(refusals, ownRefusals(&a.status)...)
			if best == nil {
				enough = time.After(betterLimit)
			}
			best = better(best, &a)
			if knowledge(&best.status) >= knowsLeader {
				return best, refusals, nil
			}
			queue = withMembers(queue, &best.status)
		case <-enough:
			return best, refusals, nil
		case <-ctx.Done():
		}
	}
	if best == nil {
		return nil, nil, noStatus(ctx, failed)
	}
	return best, refusals, nil
}

// better returns the response of the better-informed node. It ignores a node of another cluster
// that has taken over a member's address.
func better(best, next *statusAnswer) *statusAnswer {
	if best == nil {
		return next
	}
	id := best.status.ClusterID
	sameCluster := id.IsZero() || id == next.status.ClusterID
	if sameCluster && knowledge(&next.status) > knowledge(&best.status) {
		return next
	}
	return best
}

func askStatus(ctx context.Context, src Source, endpoint string, q api.TableQuery, answers chan<- statusAnswer) {
	call, end := progress.WithTimeout(ctx, statusLimit)
	defer end()
	s, err := src.Window(call, endpoint, q)
	select {
	case answers <- statusAnswer{from: endpoint, status: s, at: time.Now(), err: err}:
	case <-ctx.Done():
	}
}

// noStatus returns the error for the case that no node gave a status. If a node has answered with
// an error, it returns that error. Otherwise it returns an *UnreachableError with the failure of
// each endpoint.
func noStatus(ctx context.Context, failed []error) error {
	all := &UnreachableError{}
	for _, err := range failed {
		silent, ok := errors.AsType[*UnreachableError](err)
		if !ok {
			return err
		}
		all.Causes = append(all.Causes, silent.Causes...)
	}
	if len(failed) == 0 {
		return ctx.Err()
	}
	return all
}

// Ranks of a status, from the least to the best informed.
const (
	knowsLittle = iota // the node is in no cluster, or is refused by it
	knowsSome          // the node reaches no quorum
	knowsMost          // the node reaches a quorum but no metadata leader
	knowsLeader        // the node reaches the leader, which has more lease details
	knowsAll           // the node leads the metadata
)

// ownRefusals returns the entries of s.Refusals in which a peer refuses the reporting node itself.
func ownRefusals(s *api.Status) []api.Refusal {
	return slices.DeleteFunc(slices.Clone(s.Refusals), func(r api.Refusal) bool { return r.Node != s.Node })
}

func knowledge(s *api.Status) int {
	switch {
	case s.Waiting != "" || len(s.Members) == 0 || len(ownRefusals(s)) > 0:
		return knowsLittle
	case !s.HearsQuorum():
		return knowsSome
	case s.MetaLeader == "":
		return knowsMost
	case s.MetaLeader != s.Node:
		return knowsLeader
	}
	return knowsAll
}

// withMembers appends the members' addresses that are not yet in queue.
func withMembers(queue []string, s *api.Status) []string {
	for i := range s.Members {
		m := &s.Members[i]
		if address := addressOf(m); m.Node != s.Node && address != "" && !slices.Contains(queue, address) {
			queue = append(queue, address)
		}
	}
	return queue
}

// localAnswer is a member's local status, or the reason why it is missing.
type localAnswer struct {
	status  *api.LocalStatus
	failure string
}

// askMembers fetches the local statuses of all members concurrently. If s shows no heartbeats from
// a member, the client has no connection to it yet. So the time limit for such a member is three
// times as long as the other members took, plus silentGrace.
func askMembers(ctx context.Context, src Source, s *api.Status) []localAnswer {
	began := time.Now()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out := make([]localAnswer, len(s.Members))
	var heard, silent sync.WaitGroup
	for i := range s.Members {
		if m := &s.Members[i]; s.Hears(m) {
			heard.Go(func() {
				limited, end := progress.WithTimeout(ctx, localLimit)
				defer end()
				out[i] = askMember(limited, src, m, s.ClusterID)
			})
		} else {
			silent.Go(func() { out[i] = askMember(ctx, src, m, s.ClusterID) })
		}
	}
	heard.Wait()
	grace := time.AfterFunc(2*time.Since(began)+silentGrace, cancel)
	defer grace.Stop()
	silent.Wait()
	return out
}

func askMember(ctx context.Context, src Source, m *api.Member, cluster api.ClusterID) localAnswer {
	s, err := src.Brief(ctx, addressOf(m))
	switch {
	case err != nil && ctx.Err() != nil:
		return localAnswer{failure: addressOf(m) + " does not answer in time"}
	case err != nil:
		return localAnswer{failure: err.Error()}
	case s.Node != m.Node:
		return localAnswer{failure: "node " + s.Node + " answers at its address"}
	case !s.ClusterID.IsZero() && s.ClusterID != cluster:
		return localAnswer{failure: "a node of cluster id " + s.ClusterID.String() + " answers at its address"}
	}
	return localAnswer{status: &s}
}

func addressOf(m *api.Member) string {
	if m.Lease != nil {
		return m.Lease.Address
	}
	return m.Address
}
