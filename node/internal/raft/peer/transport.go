package peer

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/looking"
)

var (
	// ErrUnreachable means that a call was not delivered: there is no connection, or the remote
	// refused the connection or the hello.
	ErrUnreachable = errors.New("unreachable")
	// ErrBroken means that a call was sent and will get no reply.
	ErrBroken = errors.New("interrupted before the reply")
	// ErrRefused means that the TCP connection was refused: the peer's host is up and its process is not.
	ErrRefused = errors.New("nothing listens there")

	errStopped = errors.New("this node is stopping")
	errRemoved = errors.New("no longer a peer")
	errMoved   = errors.New("the peer's address changed")
	errOlder   = errors.New("a later start of the node has connected")

	errNonMember = errors.New("the peer belongs to no cluster yet")

	errFenced      = errors.New("this node takes no part in the cluster")
	errCertificate = errors.New("the peer refuses this node's certificate")
)

const (
	dialTimeout        = 2 * time.Second        // to connect
	handshakeTimeout   = 5 * time.Second        // from connecting, or accepting, to the verdicts
	maxHandshakes      = 64                     // inbound, at once
	maxQueue           = 16 << 20               // bytes waiting to be written to a connection
	controlCalls       = 1024                   // allowed beyond maxCalls, unless they are row requests
	maxCalls           = 20 << 10               // in flight on an inbound connection; more than the caller's router admits, which knows the clients
	refusalLogInterval = time.Minute            // between warnings for the same refusal reason
	maxLoggedRefusals  = 64                     // reasons tracked for that rate limit
	defaultInterval    = 100 * time.Millisecond // of heartbeats
)

// Handler receives the messages and events of a Transport. Its methods are called concurrently.
// The calls for one raft connection come in order, after its Up.
type Handler interface {
	// Raft receives a batch of raft messages, and owns the buffer.
	Raft(from api.Incarnation, frame []byte)
	// Heartbeat receives a heartbeat, and owns it.
	Heartbeat(from api.Incarnation, hb *wire.Heartbeat)
	// Call answers a call. ctx ends at the caller's deadline, or with a cause when the connection
	// breaks. An *api.Error is sent unchanged; any other error is sent as internal, without its cause.
	// The handler owns the payload, and the transport owns the result.
	Call(ctx context.Context, from wire.Hello, method wire.Method, payload []byte) ([]byte, error)
	// Up is called when a raft connection is established, in either direction.
	Up(remote wire.Hello)
	// Down is called when the outbound raft connection to an incarnation has ended, after the first
	// redial. If the redial succeeded, Up follows. If only a later redial finds the port closed, Down
	// is called again, and why wraps ErrRefused.
	Down(node string, inc api.Incarnation, why error)
}

// Options configure a Transport. Node, Hello, Admit, Dial, Beat, Handler and Log are required.
type Options struct {
	Node string // own id

	// Hello returns this node's hello for each handshake. The transport fills in Kind, and the feature
	// levels if Max is 0.
	Hello func(kind wire.ConnKind) wire.Hello
	// Admit may refuse a remote's hello. It is called on both sides, after the certificate check and
	// before any other message is handled.
	Admit func(remote wire.Hello) error
	// Refused is called for each remote that this node refuses. It may be nil.
	Refused func(remote wire.Hello, why *api.Error)
	// Fenced is called once if a member refuses this node with wrong-disk. The transport then makes
	// and accepts no connections. It may be nil.
	Fenced func(by api.Incarnation, why *api.Error)
	// Known returns further URLs of a peer. The transport tries them while the peer does
	// not answer at the URL that SetPeers gave. nil: there are none.
	Known func(node string) []string
	Dial  func(ctx context.Context, network, address string) (net.Conn, error)
	// TLS returns the configuration to dial a node with, or any node of the cluster
	// if the id is empty. A nil func means plaintext.
	TLS func(node string) *tls.Config
	// Names returns an error unless the verified certificate of the other side
	// names the node. A nil func means plaintext.
	Names func(cs *tls.ConnectionState, node string) error
	// Beat returns the next heartbeat for a peer, or nil to skip one. full is set for the first
	// heartbeat of a connection, which carries the whole state; later ones carry changes. Calls for
	// one peer never overlap. The transport fills in Seq.
	Beat    func(peer string, full bool) *wire.Heartbeat
	Handler Handler
	// Snapshot receives a snapshot, and returns nil once it is durable. ctx ends with the connection.
	// If Snapshot is nil, snapshots are refused.
	Snapshot        func(ctx context.Context, from wire.Hello, in *Inbound) error
	SnapshotSilence time.Duration // timeout of a snapshot without progress; 0: 60 s

	// RoundTrip is told the time from each ping on a raft connection to its pong. It may be nil.
	RoundTrip func(peer string, took time.Duration)

	Interval time.Duration // of heartbeats; 0: 100 ms
	Log      *slog.Logger
	Meter    *quota.Meter // may be nil
}

// Transport is a node's connections to its peers.
type Transport struct {
	o          Options
	started    time.Time     // origin of contact.at
	changed    chan struct{} // there are links to start
	inbound    sync.WaitGroup
	handshakes atomic.Int64 // inbound connections in handshake
	mu         struct {
		sync.Mutex
		links     map[string]*links
		known     map[string]*knownPeer // by node id
		accepted  map[*session]string   // inbound connections, and the node once it is known
		dialled   map[*session]struct{} // outbound ones
		refused   map[string]time.Time
		overrides map[string]override // by the host:port of a URL
		stopped   bool
		fenced    *RefusalError // non-nil after a wrong-disk refusal
	}
}

// links are the outbound connections to one peer.
type links struct {
	raft, call *link

	// look carries the calls that only look, such as those of `tidal status` and `tidal rows list`. A network that
	// loses full-size packets blocks a connection for good at its first large message. That must not be the connection
	// on which a node renews its lease and forwards writes.
	look *link
}

func (ls *links) all() []*link { return []*link{ls.raft, ls.call, ls.look} }

func (ls *links) retire(why error) {
	for _, l := range ls.all() {
		l.retire(why)
	}
}

// forCall returns the link that carries a call.
func (ls *links) forCall(ctx context.Context, method wire.Method, payload []byte) *link {
	// A marked request may also cause calls that keep the cluster running, such as a read of the metadata.
	isMarkedRead := method.ForClient() && looking.IsMarked(ctx)
	if isMarkedRead || wire.OnlyLooks(method, payload) {
		return ls.look
	}
	return ls.call
}

// knownPeer is a node's newest incarnation that completed a handshake.
type knownPeer struct {
	disk    api.DiskID
	contact *contact
	source  string // IP address of its last inbound connection, or ""
}

// contact holds the time of the last data from an incarnation.
type contact struct {
	inc api.Incarnation
	at  atomic.Int64 // nanoseconds since Transport.started
}

// New returns a transport without peers.
func New(o Options) *Transport {
	if o.Interval == 0 {
		o.Interval = defaultInterval
	}
	if o.SnapshotSilence == 0 {
		o.SnapshotSilence = snapshotSilence
	}
	t := &Transport{o: o, started: time.Now(), changed: make(chan struct{}, 1)}
	t.mu.links = make(map[string]*links)
	t.mu.known = make(map[string]*knownPeer)
	t.mu.accepted = make(map[*session]string)
	t.mu.dialled = make(map[*session]struct{})
	t.mu.refused = make(map[string]time.Time)
	t.mu.overrides = make(map[string]override)
	return t
}

// Run dials the peers and keeps the connections until ctx ends. It returns nil
// when every connection is closed and every goroutine, those of inbound
// connections included, has ended.
func (t *Transport) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	for ctx.Err() == nil {
		t.startLinks(ctx, &wg)
		select {
		case <-t.changed:
		case <-ctx.Done():
		}
	}
	t.stop()
	wg.Wait()
	t.inbound.Wait()
	return nil
}

func (t *Transport) startLinks(ctx context.Context, wg *sync.WaitGroup) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ls := range t.mu.links {
		for _, l := range ls.all() {
			if run := l.start(ctx); run != nil {
				wg.Go(run)
			}
		}
	}
}

// stop closes all connections and refuses new ones.
func (t *Transport) stop() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.stopped = true
	for s := range t.mu.accepted {
		s.close(errStopped)
	}
	for _, ls := range t.mu.links {
		ls.retire(errStopped)
	}
}

// SetPeers sets the URLs of all other nodes. It starts and stops links, and redials where an
// address changed. A peer that was found at another address keeps that address until SetPeers
// gives a new one.
func (t *Transport) SetPeers(addrs map[string]string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.stopped || t.mu.fenced != nil {
		return
	}
	for node, ls := range t.mu.links {
		if _, ok := addrs[node]; !ok {
			ls.retire(errRemoved)
			delete(t.mu.links, node)
		}
	}
	for node, address := range addrs {
		if ls := t.mu.links[node]; ls != nil {
			for _, l := range ls.all() {
				l.configure(address)
			}
			continue
		}
		t.mu.links[node] = &links{
			raft: newLink(t, node, "raft", wire.ConnRaft, address),
			call: newLink(t, node, "call", wire.ConnCall, address),
			look: newLink(t, node, "look", wire.ConnCall, address),
		}
	}
	signal(t.changed)
}

// peer returns the links to a node, or nil if it is no peer.
func (t *Transport) peer(node string) *links {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.links[node]
}

// SendRaft queues a batch of raft messages for a peer and never blocks. It
// reports false when the batch was dropped: there is no connection, more than
// 16 MiB wait, or the batch is larger than a frame may be. The batch must not be
// changed afterwards.
func (t *Transport) SendRaft(to string, frame []byte) bool {
	ls := t.peer(to)
	if ls == nil || len(frame) > wire.MaxFrame {
		return false
	}
	c := ls.raft.current()
	return c != nil && c.queue.push(item{kind: wire.FrameRaft, payload: frame}) == nil
}

// Call sends a call to a peer and returns the reply, which the caller owns. Without a connection
// it waits for one dial. The error wraps ErrUnreachable if the call was not delivered, and
// ErrBroken if it was sent without a reply; both also wrap ctx's error if that was the cause. An
// *api.Error in the chain is always the result of the call itself, never of a handshake.
func (t *Transport) Call(ctx context.Context, to string, method wire.Method, payload []byte) ([]byte, error) {
	if err := checkSize(payload); err != nil {
		return nil, err
	}
	ls := t.peer(to)
	if ls == nil {
		return nil, fmt.Errorf("%w: no address is known for node %s", ErrUnreachable, to)
	}
	for {
		c, err := ls.forCall(ctx, method, payload).ready(ctx)
		if err != nil {
			return nil, fmt.Errorf("%w: node %s: %w", ErrUnreachable, to, err)
		}
		answer, err := c.do(ctx, method, payload)
		if errors.Is(err, errRenewed) && errors.Is(err, ErrUnreachable) && ctx.Err() == nil {
			continue // not sent: retry on the replacement
		}
		return answer, err
	}
}

// CannotLook reports whether a peer's other connections work, while the one for calls that only look cannot be made.
// That is the sign of a network that loses full-size packets.
func (t *Transport) CannotLook(node string) bool {
	ls := t.peer(node)
	return ls != nil && ls.call.current() != nil && errors.Is(ls.look.dialError(), os.ErrDeadlineExceeded)
}

// checkSize leaves room in the frame for a call's header.
func checkSize(payload []byte) error {
	const limit = wire.MaxFrame - 64
	if len(payload) <= limit {
		return nil
	}
	return &api.Error{
		Code:    api.CodeTooLarge,
		Message: fmt.Sprintf("a message between nodes of %d bytes: the limit is %d", len(payload), limit),
	}
}

// Nudge sends every peer a heartbeat now.
func (t *Transport) Nudge() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ls := range t.mu.links {
		signal(ls.raft.nudge)
	}
}

// alignBeats sends all heartbeats that are due soon.
func (t *Transport) alignBeats() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, ls := range t.mu.links {
		signal(ls.raft.alignBeat)
	}
}

// Heard returns a node's newest known incarnation and the time of its last data. Both are zero if
// the node never completed a handshake.
func (t *Transport) Heard(node string) (api.Incarnation, time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	k := t.mu.known[node]
	if k == nil {
		return api.Incarnation{}, time.Time{}
	}
	return k.contact.inc, t.started.Add(time.Duration(k.contact.at.Load()))
}

// outdated returns an error if a newer incarnation on the remote's disk has connected.
func (t *Transport) outdated(remote *wire.Hello) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.outdatedLocked(remote)
}

func (t *Transport) outdatedLocked(remote *wire.Hello) error {
	k := t.mu.known[remote.Incarnation.Node]
	if k != nil && k.disk == remote.Disk && k.contact.inc.Compare(remote.Incarnation) > 0 {
		return fmt.Errorf("boot id %s is outdated: %s has connected", remote.Incarnation, k.contact.inc)
	}
	return nil
}

// register records an admitted incarnation, closes connections to older ones, and makes
// unconnected links dial at once. It fails if the incarnation is outdated.
func (t *Transport) register(s *session) error {
	inc := s.remote.Incarnation
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.outdatedLocked(&s.remote); err != nil {
		return err
	}
	k := t.mu.known[inc.Node]
	if k == nil || k.contact.inc != inc {
		k = &knownPeer{disk: s.remote.Disk, contact: &contact{inc: inc}}
		t.mu.known[inc.Node] = k
		maps.DeleteFunc(t.mu.overrides, func(_ string, o override) bool { return o.node == inc.Node })
		for older, node := range t.mu.accepted {
			if node == inc.Node {
				older.close(errOlder)
			}
		}
	}
	if _, inbound := t.mu.accepted[s]; inbound {
		t.mu.accepted[s] = inc.Node
		k.source = ipOf(s.conn.RemoteAddr())
	}
	s.tap.contact = k.contact
	s.tap.touch()
	if ls := t.mu.links[inc.Node]; ls != nil {
		for _, l := range ls.all() {
			l.seen(inc)
		}
	}
	return nil
}

// signal sends on a channel of capacity 1 without blocking.
func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
