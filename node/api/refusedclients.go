package api

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/rules/finding"
	"tidal/pki/certrules"
)

// RefusalMemory is the time for which a node reports a refused handshake.
const RefusalMemory = time.Hour

// These limit the time after which a process that has stopped retrying counts as mended. The upper
// limit covers gRPC, which waits for up to 144 s between two attempts.
const (
	shortestRetryWait = 5 * time.Second
	longestRetryWait  = 3 * time.Minute
)

// RefusedHandshake is the last TLS handshake that a node refused because it could not verify one
// client certificate. Anybody can present such a certificate, so it proves no identity.
type RefusedHandshake struct {
	Identity string `json:"identity"` // URI in the certificate
	Serial   string `json:"serial"`   // in hex
	Key      string `json:"key"`      // as in Revocation
	Host     string `json:"host"`     // address from which it came
	Cause    string `json:"cause"`
	Ago      int64  `json:"ago_ms"` // time since the refusal, in milliseconds
	// Persists means that the certificate was refused again after the node had accepted its client,
	// which therefore runs more than once.
	Persists bool `json:"persists,omitempty"`
	// LongestPause is the longest time between two refusals of the certificate, in milliseconds.
	LongestPause int64 `json:"longest_pause_ms,omitempty"`
}

// mayStillRetry reports whether a process with the refused certificate may run beside one that works.
func (h *RefusedHandshake) mayStillRetry() bool {
	const backoffGrowth = 3 // Clients lengthen their pauses, but by less than this factor.
	pause := time.Duration(h.LongestPause) * time.Millisecond
	wait := min(max(backoffGrowth*pause, shortestRetryWait), longestRetryWait)
	return h.Persists && h.Ago < wait.Milliseconds()
}

// isCurrent reports whether a refusal by a node concerns a known client, and has not been mended. A
// client is known if any node has accepted its key under the same identity.
func (h *RefusedHandshake) isCurrent(refuser *LocalStatus, nodes []*LocalStatus) bool {
	isKnown := false
	wasAcceptedLater := false
	for _, n := range nodes {
		for _, accepted := range n.Handshakes {
			if accepted.Identity != h.Identity {
				continue
			}
			isKnown = isKnown || accepted.Key == h.Key

			// If another node accepts the same certificate, this one may still refuse it.
			provesMending := n == refuser || accepted.Serial != h.Serial
			wasAcceptedLater = wasAcceptedLater || (provesMending && accepted.Ago <= h.Ago)
		}
	}
	return isKnown && (!wasAcceptedLater || h.mayStillRetry())
}

// refusedClientFindings reports each known client whose certificate a node refuses.
func refusedClientFindings(nodes []*LocalStatus) []Finding {
	refusers := map[string][]string{} // by identity
	latest := map[string]RefusedHandshake{}
	for _, n := range nodes {
		for _, refused := range n.RefusedHandshakes {
			if !refused.isCurrent(n, nodes) {
				continue
			}
			refusers[refused.Identity] = append(refusers[refused.Identity], "node "+n.Node)
			if other, found := latest[refused.Identity]; !found || refused.Ago < other.Ago {
				latest[refused.Identity] = refused
			}
		}
	}

	var out []Finding
	for _, identity := range slices.Sorted(maps.Keys(latest)) {
		refused := latest[identity]
		text := fmt.Sprintf("client %s at %s: its certificate is refused by %s, because %s: give it its current files, and restart it",
			certrules.Holder(identity), refused.Host, strings.Join(slices.Compact(refusers[identity]), ", "), refused.Cause)
		out = append(out, Finding{Kind: finding.ClientRefused, Text: text})
	}
	return out
}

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
