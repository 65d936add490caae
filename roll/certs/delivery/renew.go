package delivery

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/pki"
	"tidal/roll/recipe"
)

const (
	referencePage = "docs/reference/certificates.md"
	nothingIsDue  = "no certificate is due; --all also renews those that are not yet in the last third of their life"
)

// System is a cluster of another system, together with the folder for its certificates.
// Its methods are the work of the commands renew, rotate and check.
type System struct {
	Cluster *recipe.Cluster
	Client  pki.Files // The recipe's probes connect with these files.
	Dir     string    // This is the folder's absolute path. Only Check works without one.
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
