package etcd

import (
	"context"
	"errors"
	"net"
	"sync"
	"time"

	"tidal/roll/internal/facts"
)

// dialLimit limits the wait for an advertised address, because a firewall may drop the packets of tidal's machine.
const dialLimit = 2 * time.Second

// addClientURLs notes each address that a member advertises to clients, and that accepts a connection from this machine.
func (c *cluster) addClientURLs(ctx context.Context, set *facts.Set, s *snapshot, m *member) {
	entry := s.entryOf(m)
	if entry == nil {
		set.AddUnread(kindClientURLs, errors.New("no list of members has it"))
		return
	}

	urls := entry.GetClientURLs()
	failures := make([]error, len(urls))
	var dialing sync.WaitGroup
	for i, url := range urls {
		dialing.Go(func() { failures[i] = c.queries.dial(ctx, url) })
	}
	dialing.Wait()

	for i, url := range urls {
		set.AddIf(failures[i] == nil, kindClientURLs, nameOfClientURL(url, entry.GetPeerURLs()))
	}
}

// nameOfClientURL leaves out the member's own host. If a port is removed from all members, the operator then has to accept
// that only once.
func nameOfClientURL(url string, peerURLs []string) string {
	address := parseURL(url)
	isOnOwnHost := len(peerURLs) > 0 && address.Hostname() == parseURL(peerURLs[0]).Hostname()
	if isOnOwnHost {
		return "its address for clients with " + address.Scheme + " on port " + address.Port()
	}

	return "its address for clients " + address.Redacted()
}

func (*client) dial(ctx context.Context, url string) error {
	address := parseURL(url)
	if address.Scheme != "http" && address.Scheme != "https" {
		return errors.New("it is no TCP address")
	}

	dialer := net.Dialer{Timeout: dialLimit}
	conn, err := dialer.DialContext(ctx, "tcp", address.Host)
	if err != nil {
		return err
	}
	_ = conn.Close() // Nothing was sent.
	return nil
}
