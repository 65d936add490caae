package certwatch

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"maps"
	"net"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/pki"
)

// maxRefusals limits the record of refusals, to which anybody who reaches the port can add.
const maxRefusals = 256

// refusal is the last refused handshake with a certificate.
type refusal struct {
	api.RefusedHandshake

	at time.Time
	// isKnown means that this node has accepted the key before.
	isKnown bool
}

// RecordRefusal notes a failed handshake, if its cause is a client's certificate that cannot be
// verified. It ignores all other failures, such as those of port scanners.
func (r *Handshakes) RecordRefusal(from net.Addr, err error, now time.Time) {
	unverified, ok := errors.AsType[*tls.CertificateVerificationError](err)
	if !ok || len(unverified.UnverifiedCertificates) == 0 {
		return
	}
	leaf := unverified.UnverifiedCertificates[0]
	identity, err := pki.ParseIdentity(identityIn(leaf))
	if err != nil || identity.Node != "" {
		return
	}

	host, _, _ := net.SplitHostPort(from.String()) // An address without a port leaves the host empty.
	latest := refusal{at: now}
	latest.Identity = identity.String()
	latest.Serial = pki.Serial(leaf)
	latest.Key = pki.KeyFingerprint(leaf.RawSubjectPublicKeyInfo)
	latest.Host = host
	latest.Cause = causeOf(unverified.Err)
	if len(latest.Serial) <= api.MaxSerial {
		r.addRefusal(latest)
	}
}

// causeOf does not quote the error, whose text may come from the refused certificate.
func causeOf(err error) string {
	if _, ok := errors.AsType[x509.UnknownAuthorityError](err); ok {
		return "its authority is not trusted"
	}
	if invalid, ok := errors.AsType[x509.CertificateInvalidError](err); ok && invalid.Reason == x509.Expired {
		return "it has expired, or is not valid yet"
	}
	return "it is not valid"
}

func (r *Handshakes) addRefusal(latest refusal) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.refused == nil {
		r.refused = map[string]refusal{}
	}
	maps.DeleteFunc(r.refused, func(_ string, old refusal) bool { return latest.at.Sub(old.at) >= api.RefusalMemory })
	previous, isRepeated := r.refused[latest.Serial+latest.Key]

	wasAcceptedMeanwhile := false
	for _, accepted := range r.last {
		if accepted.Identity == latest.Identity {
			latest.isKnown = latest.isKnown || accepted.Key == latest.Key
			wasAcceptedMeanwhile = wasAcceptedMeanwhile || accepted.Last.After(previous.at)
		}
	}
	if isRepeated {
		latest.Persists = previous.Persists || wasAcceptedMeanwhile
		latest.LongestPause = max(previous.LongestPause, latest.at.Sub(previous.at).Milliseconds())
	}
	r.refused[latest.Serial+latest.Key] = latest

	if len(r.refused) > maxRefusals {
		evicted := slices.MinFunc(slices.Collect(maps.Values(r.refused)), compareForEviction)
		delete(r.refused, evicted.Serial+evicted.Key)
	}
}

// compareForEviction puts strangers first, so that they cannot displace a known client.
func compareForEviction(a, b refusal) int {
	switch {
	case a.isKnown == b.isKnown:
		return a.at.Compare(b.at)
	case a.isKnown:
		return 1
	}
	return -1
}

// ListRefused returns the refusals within api.RefusalMemory, the most recent first.
func (r *Handshakes) ListRefused(now time.Time) []api.RefusedHandshake {
	r.mu.Lock()
	defer r.mu.Unlock()
	var all []api.RefusedHandshake
	for _, recorded := range r.refused {
		if age := now.Sub(recorded.at); age < api.RefusalMemory {
			recorded.Ago = max(0, age.Milliseconds())
			all = append(all, recorded.RefusedHandshake)
		}
	}
	slices.SortFunc(all, func(a, b api.RefusedHandshake) int { return cmp.Compare(a.Ago, b.Ago) })
	return all
}
