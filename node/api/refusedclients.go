package api

import (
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
