package chooser

import (
	"context"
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
	// HasSeveralNodes means that a single endpoint is worth a probe too: its name may have several addresses.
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
// try the addresses. Choose sets these before the first call. Afterwards they follow the Chooser's
// own probes, and what the calls report with Observe, Prefer and Avoid. It is safe for concurrent use.
type Chooser struct {
	o Options
	// ranked means that the endpoints are probed before the first call, and that a ready node is preferred.
	ranked   bool
	choosing chan struct{} // semaphore held by Choose
	chosen   atomic.Bool   // Choose has had an answer
	cluster  atomic.Pointer[Identity]

	probing context.Context //nolint:containedctx // bounds the probes, which outlive calls
	stop    context.CancelFunc
	probes  sync.WaitGroup

	mu         sync.Mutex
	order      []string // the addresses that calls use, the best first; never empty, and replaced instead of changed
	nodes      map[string]*nodeState
	members    []string
	useMembers bool
	name       string // of the cluster; "" if its nodes do not tell it
	changing   bool   // Options.Changed is being told
	// successor is the cluster that has taken the place of the client's, if the client must not follow.
	successor *ChangedClusterError

	timer     *time.Timer // of the next routine probe; nil before the first answer of a node
	heardAt   time.Time   // of the last probe that the cluster has answered
	readyAt   time.Time   // start of the last probe that has found a ready node among those in order
	roundTrip time.Duration
}

// nodeState is the client's record of one address.
type nodeState struct {
	rank     int
	node     string
	verified bool // it has answered for the cluster since it last failed or closed a connection
	former   bool // it was a member's address
	beats    bool // its last answer promised heartbeats

	probes   []time.Time // starts of those under way
	probedAt time.Time
	failedAt time.Time // start of the last probe that met silence, or a node that is cut off

	stranger  api.ClusterID // for which it has answered in place of the client's cluster
	strange   int           // probes in a row with that answer, and with none from the client's cluster anywhere
	strangeAt time.Time     // of the last of those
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
	if o.Follow && !o.Choose { // many clients begin at different nodes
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

// IsVerified reports whether an address has answered for the client's cluster since it last failed.
func (ch *Chooser) IsVerified(address string) bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.stateLocked(address).verified
}

// SendsHeartbeats reports whether the last answer from an address has promised heartbeats.
func (ch *Chooser) SendsHeartbeats(address string) bool {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	return ch.stateLocked(address).beats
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
}

// NewTurn begins the first round of a call.
func (ch *Chooser) NewTurn() *Turn { return &Turn{ch: ch} }

// Tried returns the number of addresses that the round has handed out.
func (t *Turn) Tried() int { return len(t.tried) }

// Untried returns the rest of the round.
func (t *Turn) Untried() []string {
	if len(t.tried) == 0 {
		return t.ch.Route()
	}
	return without(t.ch.Route(), t.tried...)
}

// Next returns the best address that the round has not tried, and the number of such addresses.
func (t *Turn) Next() (address string, left int) {
	rest := t.Untried()
	if len(rest) == 0 {
		t.tried = nil
		rest = t.Untried()
	}
	t.tried = append(t.tried, rest[0])
	return rest[0], len(rest)
}

func without(addresses []string, some ...string) []string {
	return slices.DeleteFunc(slices.Clone(addresses), func(address string) bool { return slices.Contains(some, address) })
}

// Prefer makes later calls begin at an address that has answered where another has not.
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

// Avoid makes an address that has failed the last one, and looks for better ones.
func (ch *Chooser) Avoid(address string) {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	ch.stateLocked(address).verified = false
	if slices.Contains(ch.order, address) {
		ch.order = append(without(ch.order, address), address)
		ch.probeAllLocked()
	}
}

// Observe learns from the header of a response. The first endpoint that names a cluster decides which is the client's.
func (ch *Chooser) Observe(address string, resp *http.Response) {
	if ch.o.Once || len(resp.Header[api.HeaderNode]) == 0 {
		return
	}
	ch.mu.Lock()
	defer ch.mu.Unlock()
	n, named := ch.stateLocked(address), resp.Header.Get(api.HeaderCluster)
	if resp.StatusCode != http.StatusSwitchingProtocols {
		n.beats = resp.Header.Get(wire.HeaderKeepAlive) == wire.KeepAliveWanted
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
	} else if resp.Close { // a node of an older release does not check the cluster, and another process may answer next
		n.verified = false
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

// learnMembersLocked takes a node's list of members. Only a ready node can tell that a member has left.
func (ch *Chooser) learnMembersLocked(status *api.LocalStatus) {
	listed := ch.usable(status.Members)
	if !status.Ready {
		listed = slices.DeleteFunc(listed, func(address string) bool { return ch.stateLocked(address).former })
		listed = append(listed, without(ch.members, listed...)...)
	}
	gone := without(ch.members, listed...)
	if len(listed) == 0 || (len(gone) == 0 && len(listed) == len(ch.members)) {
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
	if (ch.useMembers || slices.Contains(ch.o.Endpoints, address)) && !slices.Contains(order, address) {
		order = append(order, address)
	}
	order = slices.DeleteFunc(order, func(a string) bool { return ch.stateLocked(a).former })
	if len(order) > 0 {
		ch.order = order
	}
	first := ch.stateLocked(ch.order[0])
	if ch.stateLocked(address).rank > first.rank && (ch.ranked || first.rank == rankApart) {
		ch.preferLocked(address)
	}
}

// AddressOf returns the address at which a node answers. If that is unknown, it returns "" and looks for it.
func (ch *Chooser) AddressOf(node string) string {
	ch.mu.Lock()
	defer ch.mu.Unlock()
	for address, n := range ch.nodes {
		if n.node == node && !n.former && n.rank > rankApart {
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
