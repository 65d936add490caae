package delivery

import (
	"context"
	"fmt"
	"os"
	"path/filepath"

	"tidal/node/kit/fault"
	"tidal/node/kit/files"
	"tidal/node/kit/plural"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
	"tidal/roll/monitor"
)

// FolderOfRecipe returns the certificate directory that holds a recipe's trust bundle, or "" if
// tidal does not manage that bundle. It first looks for a rotation in progress, because an
// interrupted one can leave the directory without an active authority.
func FolderOfRecipe(t contexts.Target) string {
	dir := filepath.Dir(t.CA)
	if progress, _ := ReadProgress(dir); t.CA != "" && progress.Phase != "" {
		return dir
	}
	return authority.DirectoryOf(t)
}

// signerAdvice is for a cluster of another system that has neither a signer nor an authority of tidal's.
const signerAdvice = "let tidal renew under your own authority with the recipe's key tls.sign; see docs/systems/certificates.md#name-the-files-and-the-signer"

// CheckDeliverable checks that the recipe says how to install certificates, and who signs them.
func (s *System) CheckDeliverable() error {
	if s.Target.TLS == nil || s.Target.TLS.Install == nil {
		return fault.WithHint(fault.Usagef("the recipe of cluster %s does not say how to install certificates: it has no tls.install", s.Target.Name),
			"repeat `tidal context add` with --force, --ca and --set tls_dir=DIR; see docs/systems/certificates.md#name-the-files-and-the-signer")
	}
	if err := s.CheckHasAuthority(); err != nil {
		return err
	}

	if s.Cluster.Config.HasSigner() {
		s.Notef("cluster %s, with the authority of tls.sign", s.Target)
	} else {
		s.Notef("cluster %s, with the authority in %s", s.Target, s.Dir)
	}
	return contexts.CheckSecrets(s.Cluster.Config)
}

// CheckHasAuthority fails unless tls.sign or an authority of tidal's signs for the cluster.
func (s *System) CheckHasAuthority() error {
	hasFolder := s.Dir != "" && files.Exists(authority.BundleFile(s.Dir))
	if hasFolder || s.Cluster.Config.HasSigner() {
		return nil
	}

	err := fmt.Errorf("nothing signs for cluster %s: its recipe has no tls.sign, and its ca is in no folder of `tidal certs gen`", s.Target.Name)
	return fault.WithHint(fault.WithCode(fault.Config, err), signerAdvice)
}

// WarnOfUnlistedMembers names the members that the recipe lacks, whose certificates nothing replaces. It returns
// the error with which a command ends that has done its work on the others.
func (s *System) WarnOfUnlistedMembers(ctx context.Context) (incomplete error) {
	// An expired certificate may hide the list, and must not keep the command from renewing it.
	members, _ := s.Cluster.UnlistedMembers(ctx)
	for _, warning := range monitor.UnlistedWarnings(s.Target, members) {
		s.Notef("warning: %s", warning)
	}
	if len(members) == 0 {
		return nil
	}
	err := fmt.Errorf("the recipe of cluster %s lacks %s, so not every certificate is renewed", s.Target.Name, plural.Count(len(members), "member"))
	return fault.WithCode(fault.Degraded, err)
}

// CheckSoleUserOfFolder checks that the selected context uses the directory's trust bundle, and
// that no other context does. The selected context must use it so that its probes will trust the
// new authority. Any other context would be locked out of its cluster, because the rotation removes
// the old authority from the bundle while that cluster's nodes still use it.
func (s *System) CheckSoleUserOfFolder(selector contexts.Selector) error {
	bundlePath := authority.BundleFile(s.Dir)
	bundle, err := os.Stat(bundlePath)
	if err != nil {
		return err
	}

	path, err := selector.ContextsPath()
	if err != nil {
		return err
	}
	file, err := contexts.ReadContexts(path)
	if err != nil {
		return err
	}

	for name, other := range file.Clusters {
		trusted, unreadable := os.Stat(other.CA)
		usesBundle := unreadable == nil && os.SameFile(trusted, bundle)
		if name == s.Target.Name && !usesBundle {
			err = fmt.Errorf("the probes of cluster %s would not trust the new authority", name)
			return fault.WithHint(fault.WithCode(fault.Refused, err), fmt.Sprintf("set ca = %q in its recipe", bundlePath))
		}
		if name != s.Target.Name && usesBundle {
			err = fmt.Errorf("cluster %s uses %s too, and a rotation would lock you out of it", name, s.Dir)
			return fault.WithHint(fault.WithCode(fault.Refused, err), "copy the folder with `cp -a`, and point that cluster's ca, cert and key at the copy")
		}
	}
	return nil
}
