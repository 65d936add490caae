package delivery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/roll/contexts"
	"tidal/roll/recipe"
)

const (
	referencePage = "docs/systems/reference/certificates.md"
	nothingIsDue  = "no certificate is due; --all also renews those that are not yet in the last third of their life"
)

// System is a cluster of another system, together with the folder for its certificates.
// Its methods are the work of the commands renew, rotate and check.
type System struct {
	Cluster *recipe.Cluster
	Target  contexts.Target // The recipe's probes connect with its files.
	Dir     string          // This is the folder's absolute path. Only Check works without one.
	Rolls   Rolls
	Notef   func(format string, args ...any)
}

// exclusively runs work unless another command is using the folder or the cluster. The roll's lock
// is not enough, because the folder changes between rolls, and a timer may fire at any moment.
func (s *System) exclusively(ctx context.Context, work func() error) error {
	lock, err := files.OpenLock(filepath.Join(s.Dir, ".delivery.lock"))
	if err != nil {
		return fault.WithCode(fault.Config, err)
	}
	defer func() { _ = files.Unlock(lock) }() // Nothing is written to it.
	if err = files.TryLock(lock); err != nil {
		return fault.WithCode(fault.Locked, fmt.Errorf("another command is delivering the certificates in %s: %w", s.Dir, err))
	}

	if err = checkFilesApart(holdersOf(s.Cluster)); err != nil {
		return err
	}
	if err = s.Rolls.CheckFree(ctx, s.Dir); err != nil {
		return err
	}
	return work()
}

// Renew renews certificates, and brings each node and client up to date. One that does not answer is an
// error, but does not keep the others from being renewed.
//
// With isForced, the nodes get the folder's bundle even if they trust further authorities, and tls.sign
// may change a certificate in ways that harm no known peer or client.
func (s *System) Renew(ctx context.Context, renewal pki.Renewal, isForced bool) error {
	return s.exclusively(ctx, func() error {
		if s.Cluster.Config.HasSigner() {
			return s.renewWithSigner(ctx, renewal, isForced)
		}
		return s.renewWithAuthority(ctx, renewal, isForced)
	})
}

func (s *System) renewWithAuthority(ctx context.Context, renewal pki.Renewal, dropsRoots bool) error {
	progress, err := ReadProgress(s.Dir)
	if err != nil {
		return err
	}
	if progress.KeepsCertificates() {
		return refusef("continue the rotation: "+s.NextCommand(progress), "the nodes still have the certificates of another authority")
	}

	hasRenewed, err := s.renewInFolder(ctx, renewal)
	if err != nil {
		return err
	}
	if !hasRenewed && !renewal.All {
		s.Notef(nothingIsDue)
	}
	return s.deliver(ctx, rules{skipsSilentHolders: true, dropsRoots: dropsRoots})
}

// renewInFolder renews the selected certificates without delivering them, and reports whether there
// were any.
func (s *System) renewInFolder(ctx context.Context, renewal pki.Renewal) (hasRenewed bool, err error) {
	// The clients' present certificates are recorded before the renewal replaces them in the folder, because a client
	// keeps its copy and must still be watched.
	if err = s.rememberCopies(false); err != nil {
		return false, err
	}

	report, err := pki.Renew(ctx, s.Dir, renewal, time.Now())
	if err != nil {
		return false, err
	}

	for _, note := range report.Notes {
		s.Notef("note: %s", note)
	}

	for _, file := range report.Files {
		if file.State != "renewed" {
			continue
		}
		hasRenewed = true
		if file.Kind != kindClient {
			continue
		}

		next := "copy it to that client, and then run: " + s.confirmCommand(file.Name)
		if s.needsNoCopying(file.Name) {
			next = "copy it to any machine of that client which the recipe does not name"
		}
		s.Notef("client %s has a new certificate in %s: %s", file.Name, filepath.Dir(file.Path), next)
	}
	return hasRenewed, nil
}

// These are the actions of a Planned.
const (
	ActionRenew   = "renew"
	actionDeliver = "deliver" // The certificate is signed, and not known to be in use.
	ActionKeep    = "keep"
	actionUnknown = "unknown"
)

// Planned says what a renewal would do with one certificate.
type Planned struct {
	Name     string    `json:"name"`
	Path     string    `json:"path"`
	NotAfter time.Time `json:"not_after,omitzero"`
	Action   string    `json:"action"`
	Problem  string    `json:"problem,omitempty"`
}

// Selects reports whether a renewal in a folder of tidal's authority covers a certificate, which is named as in node/a.
func Selects(renewal pki.Renewal, name string, isDue bool) bool {
	if len(renewal.What) > 0 {
		return slices.Contains(renewal.What, name)
	}
	return renewal.All || isDue
}

// PreviewRenewal logs in to every machine, and returns what Renew would do there. It signs and changes nothing. If a
// machine or a node does not answer, it returns an error beside the list.
func (s *System) PreviewRenewal(ctx context.Context, renewal pki.Renewal) ([]Planned, error) {
	holders := holdersOf(s.Cluster)
	if err := checkFilesApart(holders); err != nil {
		return nil, err
	}
	f, err := s.readFolder()
	if err != nil {
		return nil, err
	}

	all := f.inspectAll(ctx, holders)
	var asked []*inspection
	if !f.hasAuthority() {
		if err = checkSelection(renewal, holders); err != nil {
			return nil, err
		}
		if asked, err = f.selectForRenewal(ctx, all, renewal); err != nil {
			return nil, err
		}
	}

	var plan []Planned
	var silences []error
	for _, found := range all {
		planned := Planned{Name: found.String(), Path: found.placeOf(found.CertFiles[0]), Action: ActionKeep}
		if found.hasFiles() {
			planned.NotAfter = found.installed.leaf().NotAfter
		}

		switch {
		case found.silence != nil:
			planned.Action = actionUnknown
			planned.Problem = found.silence.Error()
			silences = append(silences, found.silence)
		case slices.Contains(asked, found):
			planned.Action = ActionRenew
			if _, err = s.keepsKey(ctx, found, renewal.Rekey); err != nil {
				return nil, err
			}
		case f.hasAuthority():
			if planned.Action, err = f.actionUnderAuthority(found, renewal); err != nil {
				return nil, err
			}
		case !(&comparison{inspection: found, folder: f}).isCurrent():
			planned.Action = actionDeliver
		}
		plan = append(plan, planned)
	}
	return plan, fault.WithHint(fault.WithCode(fault.Degraded, errors.Join(silences...)), silenceHint)
}

func (f *folder) actionUnderAuthority(found *inspection, renewal pki.Renewal) (string, error) {
	issued, err := pki.ReadCert(f.filesOf(found.holder).Cert)
	if err != nil {
		return "", refusef(f.issueCommand(found.holder), "%s has no certificate: %v", found, err)
	}

	name := found.renewalName()
	if !found.IsClient() {
		name = "node/" + f.certificateNameOf(found.Node)
	}
	if Selects(renewal, name, pki.Due(issued, time.Now())) {
		return ActionRenew, nil
	}

	want, err := f.wantedBy(found)
	if err != nil || (&comparison{inspection: found, folder: f, want: want}).isCurrent() {
		return ActionKeep, err
	}
	return actionDeliver, nil
}
