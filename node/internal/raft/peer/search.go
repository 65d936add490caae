package peer

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"tidal/node/internal/format/wire"
	"tidal/node/kit/sleep"
)

// SetPeers gives one address for each peer. While the peer does not answer there, the
// transport tries all other candidates at once: an address that accepts connections and
// never answers must not delay the right one.

const (
	searchAfter   = 250 * time.Millisecond // duration of an attempt to dial after which a search begins
	searchTimeout = 2 * time.Second        // of one search
	searchPause   = 250 * time.Millisecond // between two searches
)

// candidate is a possible address of a peer.
type candidate struct {
	address string // URL
	host    string // host:port to connect to instead of the URL's; "": the URL's own
}

// override replaces the host of a URL. DNS can give a peer's old IP address for as long
// as a resolver caches it.
type override struct {
	node string // peer that answers there
	host string // host:port
}

// search probes other addresses whenever the peer is unreachable, until ctx ends.
func (l *link) search(ctx context.Context) {
	for {
		select {
		case <-l.unreached:
		case <-ctx.Done():
			return
		}
		l.searchOnce(ctx)
		if !sleep.For(ctx, searchPause) {
			return
		}
	}
}

// searchOnce probes all candidates at once, and moves the peer's links to the first one
// at which the peer answers.
func (l *link) searchOnce(ctx context.Context) {
	all := l.t.candidates(l.node, l.address())
	if len(all) == 0 || l.t.connected(l.node) {
		return
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithTimeout(ctx, searchTimeout)
	defer cancel()
	results := make(chan *candidate, len(all))
	for _, c := range all {
		wg.Go(func() {
			if !l.t.probe(ctx, c, l.node) {
				results <- nil
				return
			}
			results <- &c
		})
	}
	for range all {
		if c := <-results; c != nil {
			l.t.redirect(ctx, l.node, c)
			return
		}
	}
}

// candidates returns a node's possible addresses, except the one being dialled.
func (t *Transport) candidates(node, dialled string) []candidate {
	addresses := []string{dialled}
	if t.o.Known != nil {
		addresses = append(addresses, t.o.Known(node)...)
	}
	source := t.sourceIP(node)
	var out []candidate
	add := func(c candidate) {
		if c != (candidate{address: dialled}) && !slices.Contains(out, c) {
			out = append(out, c)
		}
	}
	for _, address := range addresses {
		add(candidate{address: address})
	}
	for _, address := range addresses {
		to, err := parseAddress(address)
		if _, port, _ := net.SplitHostPort(to.host); err == nil && source != "" && to.name != source {
			add(candidate{address: address, host: net.JoinHostPort(source, port)})
		}
	}
	return out
}

// sourceIP returns the IP address from which the newest incarnation of a node connected
// last; "" if it did not.
func (t *Transport) sourceIP(node string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	if k := t.mu.known[node]; k != nil {
		return k.source
	}
	return ""
}

// ipOf returns the IP address of a connection's end, "" if it has none.
func ipOf(end net.Addr) string {
	at, err := netip.ParseAddrPort(end.String())
	if err != nil {
		return ""
	}
	return at.Addr().Unmap().String()
}

// connected reports whether a peer has an outbound connection. It is true for a removed peer.
func (t *Transport) connected(node string) bool {
	ls := t.peer(node)
	return ls == nil || ls.raft.current() != nil || ls.call.current() != nil
}

// probe reports whether the node answers at a candidate. Addresses are reused, so a different
// member may answer.
func (t *Transport) probe(ctx context.Context, c candidate, node string) bool {
	to, err := parseAddress(c.address)
	if err != nil || t.checkFenced() != nil {
		return false
	}
	s, err := t.connect(ctx, to.at(c.host), "", wire.ConnCall)
	if err != nil {
		return false
	}
	s.close(errClosed)
	return s.remote.Incarnation.Node == node && !s.nonMember
}

// at returns the target with another host to connect to, unless that is "".
func (to target) at(host string) target {
	if host == "" {
		return to
	}
	if _, err := netip.ParseAddr(to.name); err == nil {
		to.name, _, _ = net.SplitHostPort(host) // the certificate must be valid for the new IP address
	}
	to.host = host
	return to
}

// redirect moves a peer's links to a candidate.
func (t *Transport) redirect(ctx context.Context, node string, c *candidate) {
	ls := t.peer(node)
	if ls == nil || t.connected(node) {
		return
	}
	t.o.Log.InfoContext(ctx, "peer found at another address", "peer", node, "address", c.address, "host", c.host)
	if to, err := parseAddress(c.address); err == nil && c.host != "" {
		t.mu.Lock()
		t.mu.overrides[to.host] = override{node, c.host}
		t.mu.Unlock()
	}
	ls.raft.move(c.address)
	ls.call.move(c.address)
	ls.look.move(c.address)
}

// overrideOf returns the replacement for a URL's host, or "".
func (t *Transport) overrideOf(host string) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.overrides[host].host
}

func (t *Transport) dropOverride(host string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.mu.overrides, host)
}
