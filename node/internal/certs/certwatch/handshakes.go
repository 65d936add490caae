package certwatch

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/pki"
	"tidal/pki/certrules"
)

const (
	// maxHandshakes limits the record, which is part of every local status. The oldest entry makes room.
	maxHandshakes = 1024
	// handshakesFormat is the version of the file.
	handshakesFormat = 1
)

// Handshakes records the last handshake with each certificate, so that clients with short connections
// are known too. The zero value is empty, and safe for concurrent use.
type Handshakes struct {
	saving  sync.Mutex // held while the file is written
	mu      sync.Mutex
	last    map[string]api.Handshake // by serial and key
	unsaved bool
	refused map[string]refusal // by serial and key; it is not saved
}

// Record notes an accepted handshake. It ignores failed ones, and those without a client certificate.
func (r *Handshakes) Record(cs tls.ConnectionState, now time.Time) {
	if !cs.HandshakeComplete || len(cs.VerifiedChains) == 0 {
		return
	}
	chain := cs.VerifiedChains[0]
	leaf := chain[0]
	r.add(api.Handshake{
		Identity: identityIn(leaf), Serial: pki.Serial(leaf), Key: certrules.KeyOf(leaf),
		Issuer: leaf.Issuer.CommonName, Root: pki.Fingerprint(chain[len(chain)-1]),
		NotAfter: pki.ValidUntil(chain).UTC(), DueAt: leaf.NotAfter.Add(-pki.Lifetime(leaf) / 3).UTC(), Last: now,
	})
}

func (r *Handshakes) add(h api.Handshake) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil {
		r.last = map[string]api.Handshake{}
	}
	have, known := r.last[h.Serial+h.Key]
	if known && have.Last.After(h.Last) {
		return
	}
	r.last[h.Serial+h.Key] = h
	r.unsaved = true
	if known {
		return
	}
	// An expired certificate is of interest only until its successor appears.
	maps.DeleteFunc(r.last, func(_ string, old api.Handshake) bool {
		return old.Identity == h.Identity && old.Serial != h.Serial && old.NotAfter.Before(h.Last)
	})
	if len(r.last) > maxHandshakes {
		oldest := slices.MinFunc(slices.Collect(maps.Values(r.last)), func(a, b api.Handshake) int { return a.Last.Compare(b.Last) })
		delete(r.last, oldest.Serial+oldest.Key)
	}
}

// List returns the handshakes, the most recent first.
func (r *Handshakes) List(now time.Time) []api.Handshake {
	r.mu.Lock()
	all := slices.Collect(maps.Values(r.last))
	r.mu.Unlock()
	slices.SortFunc(all, func(a, b api.Handshake) int { return b.Last.Compare(a.Last) })
	for i := range all {
		all[i].Ago = max(0, now.Sub(all[i].Last).Milliseconds())
		all[i].Last = all[i].Last.UTC()
	}
	return all
}

// savedHandshakes is the content of the file.
type savedHandshakes struct {
	Format     int             `json:"format"`
	Handshakes []api.Handshake `json:"handshakes"`
}

// Load adds the handshakes that Save wrote to a file, if there is one.
func (r *Handshakes) Load(path string) error {
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var saved savedHandshakes
	if err == nil {
		err = json.Unmarshal(text, &saved)
	}
	if err != nil || saved.Format != handshakesFormat {
		return err
	}
	for _, h := range saved.Handshakes {
		r.add(h)
	}
	return nil
}

// Save writes the handshakes to a file, if they have changed.
func (r *Handshakes) Save(path string) error {
	r.saving.Lock()
	defer r.saving.Unlock()
	r.mu.Lock()
	unsaved := r.unsaved
	r.unsaved = false
	r.mu.Unlock()
	if !unsaved {
		return nil
	}
	text, err := json.Marshal(savedHandshakes{handshakesFormat, r.List(time.Now())})
	if err != nil {
		return err
	}
	return store.WriteFile(vfs.Default, path, text)
}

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
	latest.Key = certrules.KeyOf(leaf)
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
