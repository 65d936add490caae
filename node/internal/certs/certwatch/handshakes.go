package certwatch

import (
	"crypto/tls"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/node/api"
	"tidal/node/internal/disk/store"
	"tidal/pki"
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
		Identity: identityIn(leaf), Serial: pki.Serial(leaf), Key: pki.KeyFingerprint(leaf.RawSubjectPublicKeyInfo),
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
