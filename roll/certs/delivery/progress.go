package delivery

import (
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
)

// Phase is a step of a rotation.
type Phase string

// These are the phases, in their order.
const (
	PhaseTrust  Phase = "trust"  // The nodes come to trust both authorities.
	PhaseIssue  Phase = "issue"  // They get certificates of the incoming authority.
	PhaseDrop   Phase = "drop"   // They stop trusting the outgoing authority.
	phaseRetire Phase = "retire" // That authority's keys are set aside.
)

const (
	progressFile   = "delivery.json"
	progressFormat = 1
)

// Progress is the state of a rotation. A phase is stored once the operator has allowed it, and
// before any of its work is done. Without a rotation, the phase is "".
type Progress struct {
	Format   int      `json:"format"`
	Phase    Phase    `json:"phase"`
	Outgoing []string `json:"outgoing,omitempty"` // These are the fingerprints of the roots to drop.
	// Adopts is set if the cluster moves from somebody else's authority to that of the folder.
	Adopts bool `json:"adopts,omitempty"`
	// GoesBack is set for a rollback, which takes the last two phases towards the old authority.
	GoesBack bool `json:"goes_back,omitempty"`
	// Rekeys is set if the phase issue replaces the private keys, and HasNewKeys once it has done so.
	Rekeys     bool `json:"rekeys,omitempty"`
	HasNewKeys bool `json:"has_new_keys,omitempty"`
	// Allow lists further domains for which the new authority may sign.
	Allow []string `json:"allow,omitempty"`
}

// KeepsCertificates reports whether the nodes must keep certificates that are not in the folder.
func (p Progress) KeepsCertificates() bool { return p.Adopts && p.Phase == PhaseTrust }

func (p Progress) isOutgoing(root *x509.Certificate) bool {
	return slices.Contains(p.Outgoing, pki.Fingerprint(root))
}

func (p Progress) drops(root *x509.Certificate) bool {
	return p.Phase == PhaseDrop && p.isOutgoing(root)
}

// ReadProgress returns the state of the rotation in a folder.
func ReadProgress(dir string) (Progress, error) {
	path := filepath.Join(dir, progressFile)
	text, err := files.ReadLimited(path, maxFile)
	if errors.Is(err, fs.ErrNotExist) {
		return Progress{Format: progressFormat}, nil
	}
	if err != nil {
		return Progress{}, fault.WithCode(fault.Config, err)
	}
	progress, err := parseProgress(text)
	if err != nil {
		return Progress{}, fault.WithCode(fault.Config, fmt.Errorf("read the state of the rotation in %s: %w", path, err))
	}
	return progress, nil
}

func parseProgress(text []byte) (Progress, error) {
	var p Progress
	if err := json.Unmarshal(text, &p); err != nil {
		return p, err
	}
	if p.Format != progressFormat || !slices.Contains([]Phase{"", PhaseTrust, PhaseIssue, PhaseDrop, phaseRetire}, p.Phase) {
		return p, fmt.Errorf("this release does not know format %d with phase %q", p.Format, p.Phase)
	}
	return p, nil
}

func (p Progress) save(dir string) error {
	p.Format = progressFormat
	text, err := json.Marshal(p)
	if err != nil {
		return err
	}
	return fault.WithCode(fault.Config, files.Replace(filepath.Join(dir, progressFile), text, files.Private))
}
