package api

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// Handshake is the last TLS handshake that a node accepted with one certificate, of a client or of
// another node.
type Handshake struct {
	Identity string    `json:"identity"`  // URI in the certificate
	Serial   string    `json:"serial"`    // in hex
	Key      string    `json:"key"`       // as in Revocation
	Issuer   string    `json:"issuer"`    // common name of the signing certificate
	Root     string    `json:"root"`      // fingerprint of the root that verified it
	NotAfter time.Time `json:"not_after"` // earliest expiry in the chain
	DueAt    time.Time `json:"due_at"`    // from this time, less than a third of the lifetime is left
	Last     time.Time `json:"last"`      // by the node's clock
	Ago      int64     `json:"ago_ms"`    // time since Last, in milliseconds
}

// OfClient reports whether the certificate is a client's, and not a node's.
func (h *Handshake) OfClient() bool { return strings.Contains(h.Identity, "/role/") }

// Age returns the time since the handshake.
func (h *Handshake) Age() time.Duration { return time.Duration(h.Ago) * time.Millisecond }

// LastHandshakes returns the most recent handshake of each identity on any of the nodes, sorted by identity.
func LastHandshakes(nodes ...*LocalStatus) []Handshake {
	last := map[string]Handshake{}
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			if have, found := last[h.Identity]; !found || h.Ago < have.Ago {
				last[h.Identity] = h
			}
		}
	}
	return sortedByIdentity(last)
}

// DueClients returns the clients that use a certificate that is due or has expired, sorted by identity.
// A certificate is in use if a connection with it is open, or if it made its client's last handshake
// within the given time.
func DueClients(now time.Time, within time.Duration, nodes ...*LocalStatus) []Handshake {
	inUse := map[string]bool{} // by serial
	for _, h := range LastHandshakes(nodes...) {
		inUse[h.Serial] = h.Age() < within
	}
	for _, n := range nodes {
		for _, c := range n.Connections {
			inUse[c.Peer] = true
		}
	}
	due := map[string]Handshake{}
	for _, n := range nodes {
		for _, h := range n.Handshakes {
			have, found := due[h.Identity]
			if h.OfClient() && inUse[h.Serial] && now.After(h.DueAt) && (!found || h.NotAfter.Before(have.NotAfter)) {
				due[h.Identity] = h
			}
		}
	}
	return sortedByIdentity(due)
}

func sortedByIdentity(all map[string]Handshake) []Handshake {
	return slices.SortedFunc(maps.Values(all), func(a, b Handshake) int { return cmp.Compare(a.Identity, b.Identity) })
}
