package liveness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Default timeouts.
const (
	silentAfter  = 300 * time.Millisecond // a peer that sends nothing for this long is down
	stalledAfter = time.Second            // so is a peer whose raft loop is blocked for this long
	checks       = 6                      // checks per silentAfter while a peer is close to the timeout
)

// Reasons for which a peer is down.
var (
	errSilent    = errors.New("it says nothing")
	errStalled   = errors.New("its raft loop is stalled")
	errRefused   = errors.New("its connections broke, and nothing listens there")
	errRestarted = errors.New("it has started anew")
)

// Listener is notified, in order, when a peer goes up or down.
type Listener interface {
	Alive(node string, start uint64)
	Dead(node string)
}

// Options of a Detector. Timeouts of 0 mean the defaults.
type Options struct {
	SilentAfter, StalledAfter time.Duration
	Listener                  Listener
}

// Detector tracks which peers are up. It is safe for concurrent use.
type Detector struct {
	o          Options
	overloaded atomic.Bool
	mu         struct {
		sync.Mutex
		peers  map[string]*peer
		delays delays
	}
}

// peer is the current incarnation of another node.
type peer struct {
	inc        api.Incarnation
	silent     time.Duration // since its last byte
	lastByte   time.Time     // arrival time of the last byte seen by Check
	stalled    time.Duration // time since its raft loop last ran, from its last heartbeat
	refused    bool          // its port refused a connection; only Hello clears this
	reachable  []string      // peers that it reaches, by its last heartbeat
	overloaded bool          // by its last heartbeat
	slowAt     time.Time     // last Check that found it sluggish
	restarted  bool          // has replaced an incarnation since the last Check
	beating    bool          // has sent a heartbeat; silence before the first is no outage
	recovered  bool          // came up again since the last Check
	outage     time.Time     // end of this incarnation's last outage, as of a Check
	session    *Session
}

func (p *peer) down() bool { return p.session.Err() != nil }

// New returns a Detector that knows no peers.
func New(o Options) *Detector {
	if o.SilentAfter == 0 {
		o.SilentAfter = silentAfter
	}
	if o.StalledAfter == 0 {
		o.StalledAfter = stalledAfter
	}
	d := &Detector{o: o}
	d.mu.peers = map[string]*peer{}
	return d
}

// Hello records that an incarnation has connected. A newer incarnation ends the previous session, even if no outage was
// detected.
func (d *Detector) Hello(inc api.Incarnation) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.mu.peers[inc.Node]
	switch {
	case p != nil && inc.Start < p.inc.Start:
		return
	case p != nil && inc == p.inc:
		p.silent = 0
		p.refused = false
		d.updateLocked(p)
		return
	case p != nil:
		p.session.end(errRestarted)
	}
	d.mu.peers[inc.Node] = &peer{inc: inc, restarted: p != nil, session: newSession()}
	d.o.Listener.Alive(inc.Node, inc.Start)
}

// Replaced forgets a node whose disk was replaced, because its start counter restarts at 1.
func (d *Detector) Replaced(node string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.mu.peers[node]; p != nil {
		p.session.end(errRestarted)
		delete(d.mu.peers, node)
	}
}

// Heartbeat records a heartbeat and reports whether the peer's state changed.
func (d *Detector) Heartbeat(inc api.Incarnation, hb *wire.Heartbeat) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.mu.peers[inc.Node]
	if p == nil || p.inc != inc {
		return false
	}
	p.silent = 0
	p.stalled = hb.Age
	p.reachable = hb.Hears
	p.overloaded = hb.Overloaded
	changed = d.updateLocked(p)
	p.beating = true
	return changed
}

// Refused records that an incarnation's connections broke and its port is closed.
func (d *Detector) Refused(inc api.Incarnation) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.mu.peers[inc.Node]; p != nil && p.inc == inc {
		p.refused = true
		d.updateLocked(p)
	}
}

// Check adds elapsed to the silence of each peer that sent nothing, and reports whether any peer's state changed. A
// late check adds nothing, because this process may have been paused with unread data.
func (d *Detector) Check(now time.Time, elapsed, due time.Duration, lastByte func(node string) (api.Incarnation, time.Time)) (changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.overloaded.Store(d.mu.delays.add(now, elapsed-due))
	if elapsed > due*3/2 {
		elapsed = 0
	}
	for _, node := range slices.Sorted(maps.Keys(d.mu.peers)) {
		p := d.mu.peers[node]
		if inc, at := lastByte(node); inc == p.inc && at.After(p.lastByte) {
			p.lastByte = at
			p.silent = min(now.Sub(at), elapsed)
		} else {
			p.silent += elapsed
		}
		changed = d.updateLocked(p) || changed
		d.noteSluggishLocked(p, now)
		if p.recovered {
			p.outage = now
			p.recovered = false
		}
	}
	return changed
}

// NextCheck returns the delay until the next check. The delay is doubled if no peer can time out by then, because
// checks dominate an idle node's CPU use.
func (d *Detector) NextCheck() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	every := d.o.SilentAfter / checks
	for _, p := range d.mu.peers {
		if p.silent+2*every > d.o.SilentAfter && !p.down() {
			return every
		}
	}
	return 2 * every
}

// updateLocked notifies the listener if a peer went up or down.
func (d *Detector) updateLocked(p *peer) (changed bool) {
	var reason error
	switch {
	case p.refused:
		reason = errRefused
	case p.stalled >= d.timeout(p, d.o.StalledAfter):
		reason = errStalled
	case p.silent >= d.timeout(p, d.o.SilentAfter):
		reason = errSilent
	}
	switch {
	case reason != nil && !p.down():
		d.o.Listener.Dead(p.inc.Node)
		p.session.end(fmt.Errorf("%s is not heard: %w", p.inc, reason))
	case reason == nil && p.down():
		p.session = newSession()
		p.recovered = p.beating
		d.o.Listener.Alive(p.inc.Node, p.inc.Start)
	default:
		return false
	}
	return true
}

// Session returns the current session of a node, nil if it never connected.
func (d *Detector) Session(node string) *Session {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.mu.peers[node]; p != nil {
		return p.session
	}
	return nil
}

// DownText describes why a node is down, or returns "" if it is up or unknown.
func (d *Detector) DownText(node string) string {
	s := d.Session(node)
	if s == nil {
		return ""
	}
	switch err := s.Err(); {
	case errors.Is(err, errSilent):
		return "is silent"
	case errors.Is(err, errStalled):
		return "is stalled"
	case err != nil:
		return "is gone"
	}
	return ""
}

// Stalled reports whether a node is down because its raft loop makes no progress.
func (d *Detector) Stalled(node string) bool {
	s := d.Session(node)
	return s != nil && errors.Is(s.Err(), errStalled)
}

// SilentAfter returns the silence after which a peer is down.
func (d *Detector) SilentAfter() time.Duration { return d.o.SilentAfter }

// Up returns the nodes that are up, sorted.
func (d *Detector) Up() []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	var up []string
	for node, p := range d.mu.peers {
		if !p.down() {
			up = append(up, node)
		}
	}
	slices.Sort(up)
	return up
}

// HeardBy returns the nodes that a peer counts as up, by its last heartbeat, or nil if the peer is down.
func (d *Detector) HeardBy(node string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.mu.peers[node]; p != nil && !p.down() {
		return slices.Clone(p.reachable)
	}
	return nil
}

// RecoveredSince reports whether a node's current incarnation has come back from a stall or a silence since t.
func (d *Detector) RecoveredSince(node string, t time.Time) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	p := d.mu.peers[node]
	return p != nil && (p.recovered || p.outage.After(t))
}

// Via returns a peer that is up and reaches a node, "" if there is none.
func (d *Detector) Via(node string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, other := range slices.Sorted(maps.Keys(d.mu.peers)) {
		if p := d.mu.peers[other]; other != node && !p.down() && slices.Contains(p.reachable, node) {
			return other
		}
	}
	return ""
}

// Session is one period in which a peer is up.
type Session struct {
	mu struct {
		sync.Mutex
		err     error // reason for the end; nil while the peer is up
		last    uint64
		cancels map[uint64]context.CancelCauseFunc
	}
}

func newSession() *Session {
	s := &Session{}
	s.mu.cancels = map[uint64]context.CancelCauseFunc{}
	return s
}

// Err returns why the session ended, nil while it lasts.
func (s *Session) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}

// OnEnd calls cancel when the session ends, unless stop is called first. If it has
// ended already, OnEnd returns the reason and no stop.
func (s *Session) OnEnd(cancel context.CancelCauseFunc) (stop func(), err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err != nil {
		return nil, s.mu.err
	}
	s.mu.last++
	id := s.mu.last
	s.mu.cancels[id] = cancel
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.mu.cancels, id)
	}, nil
}

func (s *Session) end(reason error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.mu.err != nil {
		return
	}
	s.mu.err = reason
	for _, cancel := range s.mu.cancels {
		cancel(reason)
	}
	s.mu.cancels = nil
}
