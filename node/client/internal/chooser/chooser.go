package chooser

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Options configure a Chooser.
type Options struct {
	Endpoints []string // at least one, each as CheckEndpoint returns it
	// HasSeveralNodes means that the first endpoint is a host name, which may resolve to several
	// nodes. Choose then probes it even if it is the only endpoint.
	HasSeveralNodes bool
	// Probe asks an address for its node's state. With newConnection it must not reuse a
	// connection, so that a load balancer picks a node anew.
	Probe func(ctx context.Context, address string, newConnection bool) *Probe

	// These are the client's options of the same names.
	Once    bool
	Choose  bool
	Follow  bool
	Hints   HintStore
	Cluster api.ClusterID
	Changed func(from, to api.ClusterID)

	// These are set only for a client with an enrolled certificate, whose folder lists the members.
	FromFolder      bool            // Endpoints are those of the folder
	StoredEndpoints func() []string // returns the folder's current list
	MembersChanged  func()          // asks for an update of that list; it must not block
}

// Chooser decides which node a request goes to, for every kind of call.
//
// It holds the id of the client's cluster, one state for each address, and the order in which calls
// try the addresses. Choose sets all three before the first call. Afterwards the Chooser updates
// them from its own probes, and from what calls report through Observe, Prefer and Avoid. It is
// safe for concurrent use.
type Chooser struct {
	o Options
	// ranked means that the endpoints are probed before the first call, and that a ready node is
	// preferred.
	ranked   bool
	choosing chan struct{} // semaphore held by Choose
	chosen   atomic.Bool   // Choose has finished, and need not run again
	cluster  atomic.Pointer[Identity]

	probing context.Context //nolint:containedctx // bounds the probes, which outlive calls
	stop    context.CancelFunc
	probes  sync.WaitGroup

	mu sync.Mutex
	// order lists the addresses that calls use, the best first. It is never empty. Route hands the
	// slice out, so it is replaced and never modified.
	order      []string
	nodes      map[string]*nodeState
	members    []string
	useMembers bool
	name       string // the cluster's name, or "" if its nodes do not report it
	changing   bool   // Options.Changed is running
	// refusedSuccessor is set if another cluster has replaced the client's, and the client must not
	// switch to it.
	refusedSuccessor *ChangedClusterError

	// timer starts the next routine probe. It is nil until a node has answered.
	timer *time.Timer
	// heardAt is the time at which the cluster last answered a probe.
	heardAt time.Time
	// readyAt is the start time of the last probe that found a node able to serve. Only the
	// addresses in the field order count.
	readyAt   time.Time
	roundTrip time.Duration
}

// nodeState is the client's record of one address.
type nodeState struct {
	rank            int
	node            string
	verified        bool // it has answered for the cluster since it last failed
	releaseChecked  bool // see IsReleaseChecked
	former          bool // the address belonged to a member that has left
	sendsHeartbeats bool // its last answer promised heartbeats

	probes   []time.Time // the start times of the probes that are under way
	probedAt time.Time
	// failedAt is the start of the last probe that timed out, or found the node cut off from its
	// peers.
	failedAt time.Time

	// foreignID is the id of another cluster that has answered at this address.
	foreignID api.ClusterID
	// foreignProbes counts the consecutive probes that found foreignID. An answer of the client's
	// own cluster, at any address, resets it.
	foreignProbes int
	// lastForeignProbe is the time of the last probe that was counted.
	lastForeignProbe time.Time
}

// New returns a Chooser, which must be closed.
func New(o Options) *Chooser {
	ch := &Chooser{
		o:          o,
		ranked:     o.Choose || o.Follow || o.FromFolder,
		useMembers: o.Follow || o.FromFolder || (o.Choose && o.Hints != nil),
		choosing:   make(chan struct{}, 1),
		order:      slices.Clone(o.Endpoints),
		nodes:      map[string]*nodeState{},
	}
	if o.Follow && !o.Choose { // spread the clients over the nodes
		first := rand.IntN(len(ch.order)) //nolint:gosec // no secret
		ch.order = slices.Concat(ch.order[first:], ch.order[:first])
	}
	ch.adopt(o.Cluster, keepKnown)
	ch.probing, ch.stop = context.WithCancel(context.Background()) //nolint:forbidigo // it lives as long as the client
	return ch
}

// Close ends the probes, and waits for them.
func (ch *Chooser) Close() {
	ch.mu.Lock()
	ch.stop()
	if ch.timer != nil {
		ch.timer.Stop()
	}
	ch.mu.Unlock()
	ch.probes.Wait()
}

func (ch *Chooser) stateLocked(address string) *nodeState {
	if ch.nodes[address] == nil {
		ch.nodes[address] = &nodeState{}
	}
	return ch.nodes[address]
}

// IsReleaseChecked reports whether an address has answered a probe since it last failed, with no release that is too old.
func (ch *Chooser) IsReleaseChecked(address string) bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.stateLocked(address).releaseChecked
}

// SendsHeartbeats reports whether the last answer from an address has promised heartbeats.
func (ch *Chooser) SendsHeartbeats(address string) bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.stateLocked(address).sendsHeartbeats
}

// Route returns the addresses that calls try, in order. The caller must not change them.
func (ch *Chooser) Route() []string {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.order
}

// Turn hands out the addresses for the attempts of one call, in rounds.
type Turn struct {
	ch    *Chooser
	tried []string // in this round
	first string   // the address of the next attempt, or "" for the best one
}

// NewTurn begins the first round of a call.
func (ch *Chooser) NewTurn() *Turn { return &Turn{ch: ch} }

// BeginAt gives the first attempt to the named node, if the calls may use its address and it was ready when it was last
// asked. It changes nothing for other calls.
func (t *Turn) BeginAt(node string) {
	if node == "" {
		return
	}

	t.ch.mu.Lock()
	defer t.ch.mu.Unlock()
	for _, address := range t.ch.order {
		state := t.ch.stateLocked(address)
		if state.node == node && state.rank == rankReady && state.verified {
			t.first = address
			return
		}
	}
}

// Tried returns the number of addresses that the round has handed out.
func (t *Turn) Tried() int { return len(t.tried) }

// Untried returns the addresses that the current round has not handed out yet.
func (t *Turn) Untried() []string {
	if len(t.tried) == 0 {
		return t.ch.Route()
	}
	return without(t.ch.Route(), t.tried...)
}

// Next returns the best address that this round has not tried. left is the number of untried
// addresses, including the returned one. Once all have been tried, Next begins a new round.
func (t *Turn) Next() (address string, left int) {
	rest := t.Untried()
	if len(rest) == 0 {
		t.tried = nil
		rest = t.Untried()
	}

	address = cmp.Or(t.first, rest[0])
	t.first = ""
	t.tried = append(t.tried, address)
	return address, len(rest)
}

func without(addresses []string, some ...string) []string {
	return slices.DeleteFunc(slices.Clone(addresses), func(address string) bool { return slices.Contains(some, address) })
}

// Prefer moves address to the front of the order, so that later calls begin there. A call uses it
// when address has answered after an earlier attempt did not.
func (ch *Chooser) Prefer(address string) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.preferLocked(address)
}

func (ch *Chooser) preferLocked(address string) {
	if slices.Index(ch.order, address) > 0 {
		ch.order = slices.Insert(without(ch.order, address), 0, address)
	}
}

// Avoid moves an address that has failed to the end of the order, and starts probes to find a
// better one.
func (ch *Chooser) Avoid(address string) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.stateLocked(address).verified = false
	ch.stateLocked(address).releaseChecked = false
	if slices.Contains(ch.order, address) {
		ch.order = append(without(ch.order, address), address)
		ch.probeAllLocked()
	}
}

// Observe updates the state of address from the headers of resp. If the client does not know its
// cluster's id yet, it adopts the first id that one of its endpoints sends.
func (ch *Chooser) Observe(address string, resp *http.Response) {
	if ch.o.Once || len(resp.Header[api.HeaderNode]) == 0 {
		return
	}
	ch.mu.Lock()
	defer ch.mu.Unlock()
	n := ch.stateLocked(address)
	named := resp.Header.Get(api.HeaderCluster)
	if resp.StatusCode != http.StatusSwitchingProtocols {
		n.sendsHeartbeats = resp.Header.Get(wire.HeaderKeepAlive) == wire.KeepAliveWanted
	}
	if ch.ranked && !ch.chosen.Load() {
		return
	}
	var id api.ClusterID
	if ch.cluster.Load() == nil && slices.Contains(ch.o.Endpoints, address) && id.UnmarshalText([]byte(named)) == nil {
		ch.adopt(id, keepKnown)
	}
	if own := ch.cluster.Load(); own != nil && named == own.Header[0] {
		n.verified = true
	}
	if ch.timer == nil {
		ch.scheduleLocked(ProbeGap)
	}
}

// candidatesLocked returns every address at which the cluster may answer.
func (ch *Chooser) candidatesLocked() []string {
	all := slices.Concat(ch.o.Endpoints, ch.members)
	if ch.o.StoredEndpoints != nil { // a renewal may have learnt of members
		all = append(all, ch.usable(ch.o.StoredEndpoints())...)
	}
	slices.Sort(all)
	return slices.DeleteFunc(slices.Compact(all), func(address string) bool { return ch.stateLocked(address).former })
}

// Candidates returns every address at which the cluster may answer.
func (ch *Chooser) Candidates() []string {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.candidatesLocked()
}

// learnMembersLocked updates the list of members from a node's status. Any node can add members,
// but only a ready node is trusted to remove one.
func (ch *Chooser) learnMembersLocked(status *api.LocalStatus) {
	listed := ch.usable(status.Members)
	if !status.Ready {
		listed = slices.DeleteFunc(listed, func(address string) bool { return ch.stateLocked(address).former })
		listed = append(listed, without(ch.members, listed...)...)
	}
	gone := without(ch.members, listed...)
	unchanged := len(gone) == 0 && len(listed) == len(ch.members)
	if len(listed) == 0 || unchanged {
		return
	}
	if ch.o.MembersChanged != nil && ch.members != nil {
		ch.o.MembersChanged() // so that the next process finds the members in the folder
	}
	ch.members = listed
	for _, address := range listed {
		ch.stateLocked(address).former = false
	}
	for _, address := range gone {
		ch.stateLocked(address).former = true
		ch.useMembers = ch.useMembers || slices.Contains(ch.o.Endpoints, address)
	}
	if len(gone) > 0 {
		ch.probeAllLocked()
	}
}

// reorderLocked brings the order up to date after an address has answered for the cluster.
func (ch *Chooser) reorderLocked(address string) {
	order := slices.Clone(ch.order)
	mayUse := ch.useMembers || slices.Contains(ch.o.Endpoints, address)
	if mayUse && !slices.Contains(order, address) {
		order = append(order, address)
	}
	order = slices.DeleteFunc(order, func(a string) bool { return ch.stateLocked(a).former })
	if len(order) > 0 {
		ch.order = order
	}
	first := ch.stateLocked(ch.order[0])
	mayReplaceFirst := ch.ranked || first.rank == rankCutOff
	if mayReplaceFirst && ch.stateLocked(address).rank > first.rank {
		ch.preferLocked(address)
	}
}

// AddressOf returns the address at which the named node answers. If the address is unknown, it
// returns "" and starts probes to find it for a later call.
func (ch *Chooser) AddressOf(node string) string {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	for address, n := range ch.nodes {
		if n.node == node && !n.former && n.rank > rankCutOff {
			return address
		}
	}
	for _, address := range ch.candidatesLocked() {
		if time.Since(ch.stateLocked(address).probedAt) > searchEvery {
			ch.probeLocked(address, false)
		}
	}
	return ""
}

// MixedClustersError reports that the endpoints of a client belong to two clusters.
type MixedClustersError struct {
	Endpoints [2]string
	Clusters  [2]api.ClusterID
}

// Error names both endpoints with their clusters.
func (e *MixedClustersError) Error() string {
	return fmt.Sprintf("the endpoints belong to two clusters: %s to cluster id %s, %s to %s",
		e.Endpoints[0], e.Clusters[0], e.Endpoints[1], e.Clusters[1])
}

// ChangedClusterError reports that an endpoint answers for another cluster than the client expects.
type ChangedClusterError struct {
	Endpoint string
	Got      api.ClusterID
	Want     api.ClusterID
	// Member is an address at which the expected cluster still answers. It is empty if the client
	// has not found such an address.
	Member string
}

// Error names the endpoint and both ids.
func (e *ChangedClusterError) Error() string {
	if e.Member == "" {
		return fmt.Sprintf("%s belongs to another cluster: its cluster id is %s, and %s is expected", e.Endpoint, e.Got, e.Want)
	}
	return fmt.Sprintf("%s belongs to another cluster: its cluster id has changed to %s, while %s still answers with the former id %s",
		e.Endpoint, e.Got, e.Member, e.Want)
}
