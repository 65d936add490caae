package tui

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/kit/duration"
	"tidal/node/kit/escape"
	"tidal/node/rules/finding"
	"tidal/roll/monitor"
	"tidal/roll/recipe/probed"
)

// staleAfter is the age at which a status is shown as stale, at the default polling interval.
const staleAfter = time.Second

// Local is a node's latest local status, and the rates derived from it. Unknown figures are NaN.
type Local struct {
	Status  api.LocalStatus
	At      time.Time // arrival time of Status, or zero if the node never answered
	Err     string    // error of the last poll, or ""
	Rate    float64   // client requests per second
	Refused float64   // refused requests per second
	P99     float64   // request latency in seconds
	CPU     float64   // cores in use
}

// Picture is an immutable snapshot of the dashboard's data.
type Picture struct {
	Now     time.Time
	Cluster string      // display name
	Status  *api.Status // nil until a node responds
	At      time.Time   // arrival time of Status
	From    string      // endpoint that sent Status
	Err     string      // error of the last poll, or ""
	Tries   int         // consecutive failed polls
	Query   api.TableQuery
	Locals  map[string]Local // by node
	Events  []api.Event      // the oldest first
	Writes  []float64        // writes per second over all tables, the newest last
	Tables  map[api.TableID]Series
	Rolls   []api.Roll   // the newest first
	Roll    *api.Roll    // the newest roll with its details, or nil
	RollsAt time.Time    // arrival time of Rolls, or zero
	Balance *api.Balance // nil unless replicas move or nodes leave

	// For a cluster of another system, such as etcd, these two fields hold the Prober's data.
	// Status then contains only the cluster's name.
	probed         *probed.Cluster
	probedFindings []api.Finding

	// firstCluster is the id that the cluster had when this process first saw one.
	firstCluster api.ClusterID

	content content
	// forScript is set by Once. Planned restarts are then reported as problems, because a script
	// must learn of every loss of redundancy.
	forScript bool
	// allOwnedAt is the last time at which every table had an owner and the metadata had a leader.
	allOwnedAt time.Time

	// statusSlack and localSlack are the amounts by which the polling intervals of Status and
	// Locals exceed DefaultInterval. The data may be that much older before it counts as stale.
	statusSlack, localSlack time.Duration
}

// Series is the history of a table's figures, with the newest last. Unknown values are NaN.
type Series struct {
	Writes []float64 // per second
	P99    []float64 // write latency in seconds
}

// age returns how old the status is.
func (p *Picture) age() time.Duration { return p.Now.Sub(p.At) }

// clock formats a time in the time zone of the screen.
func (p *Picture) clock(t time.Time, layout string) string {
	return t.In(p.Now.Location()).Format(layout)
}

// stale reports whether the status is missing or too old to show as current. Data from a Prober is
// never stale as a whole, because each of its nodes has its own age.
func (p *Picture) stale() bool {
	return p.Status == nil || (p.probed == nil && p.age() > staleAfter+p.statusSlack)
}

// nodeRow is a row of the node list. Unknown numbers are NaN.
type nodeRow struct {
	id              string
	state           api.MemberState
	style           style
	symbol          string
	why             string
	lease           float64 // seconds until the node's lease expires
	lag             float64 // lag of the node's slowest replica, in log entries
	restarting      bool
	isPictureStale  bool // the whole picture is old, whatever the cluster has said about the node
	owned, held     float64
	meta            string
	rate, p99       float64
	refused         float64 // requests refused since the node started
	cpu             float64 // percent of one core
	memory, conns   float64
	sync, roundTrip float64   // p99, in seconds
	down            time.Time // last heartbeat of a node that is down, if known
	downFor         time.Duration
	space           float64 // free fraction of the disk
	low             bool    // the disk is nearly full
	cert            float64 // seconds until the certificate expires
	up              float64 // seconds
	zone            string
	version         string
	incarnation     string
	address         string
	probed          *probed.Node // nil for a node of tidal
	member          api.Member
	local           Local
	answered        bool // local is fresh and from the incarnation that holds the lease
}

// nodes returns a row for each member, including unreachable ones.
func (p *Picture) nodes(th *theme) []nodeRow {
	if p.probed != nil {
		return p.probedRows(th)
	}
	if p.Status == nil {
		return nil
	}
	o := p.overview()
	out := make([]nodeRow, 0, len(o.Members))
	for i := range o.Members {
		out = append(out, p.node(th, &o.Members[i]))
	}
	return out
}

// overview combines the cluster status with the fresh local statuses.
func (p *Picture) overview() *api.Overview {
	o := &api.Overview{Status: *p.Status, At: p.Now, Age: p.age(), Roll: p.Roll, Balance: p.Balance}
	for i := range p.Status.Members {
		m := &p.Status.Members[i]
		var answer *api.LocalStatus
		l := p.Locals[m.Node]
		if !l.At.IsZero() && p.Now.Sub(l.At) < 2*staleAfter+p.localSlack {
			answer = &l.Status
		}
		wasAsked := !l.At.IsZero() || l.Err != ""
		o.Members = append(o.Members, monitor.MemberView(o, m, answer, l.Err, wasAsked))
	}
	return o
}

func (p *Picture) node(th *theme, v *api.MemberView) nodeRow {
	m := &v.Member
	nan := math.NaN()
	r := nodeRow{
		id:        escape.Controls(m.Node),
		lease:     nan,
		lag:       nan,
		owned:     nan,
		held:      nan,
		rate:      nan,
		p99:       nan,
		refused:   nan,
		space:     nan,
		cert:      nan,
		up:        nan,
		cpu:       nan,
		memory:    nan,
		conns:     nan,
		sync:      nan,
		roundTrip: nan,
		meta:      "learner",
		address:   escape.Controls(m.Address),
		member:    *m,
		local:     p.Locals[m.Node],
	}

	if m.Voter {
		r.meta = "voter"
	}
	if p.Status.MetaLeader == m.Node {
		r.meta = "leader"
	}
	if w := p.Status.Window; w != nil {
		r.owned = float64(w.Nodes[m.Node].Owned)
		r.held = float64(w.Nodes[m.Node].Held)
		r.lag = orNaN(w.Nodes[m.Node].Lag)
	}

	if l := m.Lease; l != nil {
		r.zone = escape.Controls(l.Zone)
		r.version = escape.Controls(l.Version)
		r.incarnation = escape.Controls(l.Incarnation.String())
		r.address = escape.Controls(l.Address)
		if l.EndsIn != nil && !p.stale() {
			r.lease = max(0, (time.Duration(*l.EndsIn)*time.Millisecond - p.age()).Seconds())
		}
	}
	r.version = cmp.Or(r.version, escape.Controls(m.LastVersion), escape.Controls(r.local.Status.Version))

	if v.State == api.MemberDown && m.Silent != nil && !p.stale() {
		r.down = p.At.Add(-time.Duration(*m.Silent) * time.Millisecond)
		r.downFor = p.Now.Sub(r.down)
	}

	r.answered = v.Local != nil
	if r.answered {
		r.fromLocal(p.Now)
	}
	if free, low, known := v.FreeSpace(); known {
		r.space = free
		r.low = low
	}
	r.setState(p, th, v)
	return r
}

// fromLocal fills in the fields that come from the node's local status.
func (r *nodeRow) fromLocal(now time.Time) {
	s := &r.local.Status
	r.rate = r.local.Rate
	r.p99 = r.local.P99
	r.refused = float64(s.Requests.RefusedSum())
	r.sync = syncP99(s)
	r.roundTrip = roundTripP99(s)
	if u := s.Process; u != nil {
		r.cpu = 100 * r.local.CPU
		r.memory = float64(u.MemoryBytes)
		r.conns = float64(u.Connections)
	}
	if s.Certificate != nil {
		r.cert = s.Certificate.Sub(now).Seconds()
	}
	r.up = now.Sub(s.Started).Seconds()
}

// setState sets the node's state, symbol and style.
func (r *nodeRow) setState(p *Picture, th *theme, v *api.MemberView) {
	r.state = v.State
	r.why = escape.Controls(v.Why)
	r.isPictureStale = p.stale()
	if r.isPictureStale {
		r.state = api.MemberStale
		r.why = "this is " + duration.Compact(p.age()) + " old"
	}
	r.style, r.symbol = stateLook(th, r.state)
	r.restarting = p.restarting(v)
	if r.restarting {
		r.style = draining
		r.symbol = "-"
	}
}

// stateLook returns the style and the symbol of a node's state.
func stateLook(th *theme, state api.MemberState) (style, string) {
	switch state {
	case api.MemberServing:
		return good, th.glyph("●", "*")
	case api.MemberDraining, api.MemberState(probed.Restarting):
		return draining, "-"
	case api.MemberJoining, api.MemberNotReady:
		return joining, "+"
	case api.MemberDown:
		return bad, th.glyph("✗", "x")
	default:
		return unsure, "?"
	}
}

// problems returns the cluster's problems, the worst first.
func (p *Picture) problems() []api.Finding {
	if p.probed != nil {
		return p.probedFindings
	}
	if p.Status == nil && p.Tries == 0 {
		return nil
	}
	if p.Status == nil {
		return []api.Finding{{Severe: true, Text: fmt.Sprintf("no answer from any node yet (%d tries): %s", p.Tries, escape.Controls(p.Err))}}
	}

	var out []api.Finding
	if p.stale() { // listed first, because the other findings are stale
		out = append(out, api.Finding{Severe: true, Text: fmt.Sprintf("no answer from any node for %s (%d tries): %s", duration.Compact(p.age()), p.Tries, escape.Controls(p.Err))})
	}

	// A cluster that was founded anew on wiped disks is healthy by all other signs.
	if id := p.Status.ClusterID; !id.IsZero() && !p.firstCluster.IsZero() && id != p.firstCluster {
		const text = "this is another cluster than before: its id has changed from %s to %s. " +
			"After a recovery or a restore, start top again; otherwise the nodes have lost the former tables"
		out = append(out, api.Finding{Severe: true, Text: fmt.Sprintf(text, p.firstCluster, id)})
	}

	o := p.overview()
	found := p.excusePlanned(o)
	for i := range o.Members {
		node := o.Members[i].Node
		if n := p.Locals[node].Refused; o.Members[i].Local != nil && n > 0 {
			// The dashboard polls repeatedly, so it knows the current rate of refusals. Show that
			// rate instead of the finding that only counts them.
			found = slices.DeleteFunc(found, func(f api.Finding) bool { return f.Kind == finding.RequestsRefused && f.Node == node })
			out = append(out, api.Finding{
				Kind:   finding.RequestsRefused,
				Severe: true,
				Node:   node,
				Text:   "node " + escape.Controls(node) + " refuses " + amount(n) + " requests/s",
			})
		}
	}

	out = append(out, monitor.ExcuseNewMembers(o, found)...)
	return append(out, p.moves()...)
}

// scaling reports whether replicas move, or a node joins or leaves.
func (p *Picture) scaling() bool {
	if len(p.moves()) > 0 {
		return true
	}
	joinsOrLeaves := func(m api.MemberView) bool { return m.Leaving || monitor.JustJoined(&m, p.Now) }
	return p.Status != nil && slices.ContainsFunc(p.overview().Members, joinsOrLeaves)
}

// field returns a node's field for filtering and sorting.
func (r *nodeRow) field(name string) api.Field {
	n := r.number(name)
	switch name {
	case "state":
		return api.NoNumber(string(r.state))
	case "meta", "role":
		return api.NoNumber(r.meta)
	case "zone":
		return api.NoNumber(r.zone)
	case "version":
		return api.NoNumber(r.version)
	case "incarnation":
		return api.NoNumber(r.incarnation)
	case "address":
		return api.NoNumber(r.address)
	}
	return api.Field{Text: amount(n), Number: n}
}

func (r *nodeRow) number(name string) float64 {
	switch name {
	case "lease":
		return r.lease
	case "lag":
		return r.lag
	case "owned":
		return r.owned
	case "held":
		return r.held
	case "requests":
		return r.rate
	case "p99":
		return r.p99
	case "refused":
		return r.refused
	case "cpu":
		return r.cpu
	case "memory":
		return r.memory
	case "sync":
		return r.sync
	case "rtt":
		return r.roundTrip
	case "connections":
		return r.conns
	case "disk":
		return r.space
	case "cert":
		return r.cert
	case "up":
		return r.up
	}
	return math.NaN()
}

// nodeFields returns the fields by which nodes can be sorted and filtered.
func (vs *viewState) nodeFields() []string {
	if vs.o.Prober != nil {
		return []string{"name", "state", "role", "version", "lag", "cert"}
	}
	return []string{
		"name", "state", "lease", "lag", "owned", "held", "meta", "requests", "p99", "refused", "cpu", "memory", "sync", "rtt", "connections",
		"disk", "cert", "up", "zone", "version", "incarnation", "address",
	}
}

// sortNodes filters and sorts rows. Unknown values come last, and ties are ordered by name. It
// fails on an invalid filter or order.
func sortNodes(rows []nodeRow, names []string, by, filter string) ([]nodeRow, error) {
	col, down, err := api.ParseSort(by, names)
	if err != nil {
		return rows, err
	}
	f, err := api.ParseFilter(filter, names[1:])
	if err != nil {
		return rows, err
	}

	rows = slices.DeleteFunc(rows, func(r nodeRow) bool { return !f.Match(r.id, r.field) })
	slices.SortStableFunc(rows, func(a, b nodeRow) int {
		x := a.field(col)
		y := b.field(col)
		var c int
		switch {
		case col == "name":
			c = strings.Compare(a.id, b.id)
		case col == "state":
			c = cmp.Compare(severity(a.state), severity(b.state))
		case math.IsNaN(a.number(col)) && math.IsNaN(b.number(col)):
			c = strings.Compare(x.Text, y.Text)
		default:
			return cmp.Or(api.CompareNumbers(x.Number, y.Number, down), strings.Compare(a.id, b.id))
		}
		if down {
			c = -c
		}
		return cmp.Or(c, strings.Compare(a.id, b.id))
	})
	return rows, nil
}

// severity orders the states of nodes; the worst is the highest.
func severity(s api.MemberState) int {
	return slices.Index([]api.MemberState{
		api.MemberServing, api.MemberState(probed.Asking), api.MemberState(probed.Restarting), api.MemberDraining, api.MemberJoining,
		api.MemberNotReady, api.MemberStale, api.MemberState(probed.Unknown), api.MemberDown,
	}, s)
}

const (
	// restartTime is the time for which a node counts as restarting after a clean shutdown. There
	// is no limit while a roll waits for the node.
	restartTime = 10 * time.Second
	// handOverTime is the time for which a table may lack an owner before that is shown as a problem.
	handOverTime = 2 * time.Second
)

// rolling reports whether an operator is running a roll.
func (p *Picture) rolling() bool {
	return p.Roll != nil && p.Roll.Status == api.RollRunning && !resumable(p.Roll)
}

// restarting reports whether a node is out of service for a planned restart.
func (p *Picture) restarting(v *api.MemberView) bool {
	inService := v.State == api.MemberServing || (v.State == api.MemberDraining && v.Live)
	if p.forScript || p.stale() || inService || v.Leaving {
		return false
	}
	awaited := func(n api.RollNode) bool {
		return n.Node == v.Node && slices.Contains([]string{"peers-acked", "stop", "started", "joined", "level"}, n.State)
	}
	if p.rolling() && slices.ContainsFunc(p.Roll.Nodes, awaited) {
		return true
	}
	last := p.Locals[v.Node].Status
	return slices.ContainsFunc(p.Events, func(e api.Event) bool {
		wasBack := last.Started.After(e.Time) && last.Ready && v.State != api.MemberJoining
		return e.Member == v.Node && p.isRecentShutdown(e) && !wasBack
	})
}

func (p *Picture) isRecentShutdown(e api.Event) bool {
	beganDrain := e.Kind == api.EventPhase && e.To == "drain"
	gaveUpLease := e.Kind == api.EventLeaseEnded && e.Why == "given up"
	orderly := beganDrain || gaveUpLease
	return orderly && p.Status.Time.Sub(e.Time) < restartTime
}

// excusePlanned returns the findings of o, but leaves out those caused by a planned restart or a
// table hand-over. It adds one finding for each restarting node instead. If any node is out of
// service for another reason, it returns the findings unchanged.
func (p *Picture) excusePlanned(o *api.Overview) []api.Finding {
	var restarts []api.Finding
	for i := range o.Members {
		switch v := &o.Members[i]; {
		case p.restarting(v):
			restarts = append(restarts, api.Finding{
				Planned: true,
				Kind:    "restart",
				Node:    v.Node,
				Text:    "node " + v.Node + " restarts",
			})
		case v.State != api.MemberServing && v.State != api.MemberDraining:
			return o.Findings()
		}
	}

	rest := slices.DeleteFunc(o.Findings(), func(f api.Finding) bool {
		switch {
		case f.Tables == api.TableNoOwner, f.Kind == finding.NoLeader:
			return p.At.Sub(p.allOwnedAt) < handOverTime
		// A table may still be reported as degraded shortly after its node is back.
		case f.Tables == api.TableDegraded, f.Kind == finding.AtRisk:
			return p.rolling() || slices.ContainsFunc(p.Events, p.isRecentShutdown)
		case f.Kind == finding.Zone:
			return len(restarts) > 0
		}
		return slices.ContainsFunc(restarts, func(r api.Finding) bool { return r.Node == f.Node })
	})
	return append(rest, restarts...)
}
