package delivery

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"

	"tidal/pki"
	"tidal/roll/certs/authority"
)

// checkMembersAreReady refuses to go on from a phase that has not reached a port between members. The
// rotation stays in that phase, so the same command completes it once the recipe is corrected.
func (s *System) checkMembersAreReady(ctx context.Context, completed Progress) error {
	if completed.Phase == PhaseDrop {
		return nil
	}
	if !completed.GoesBack {
		if err := s.checkRecipeHasAllMembers(ctx); err != nil {
			return err
		}
	}
	f, err := s.readFolder()
	if err != nil {
		return err
	}
	ports, err := s.knownMemberPorts(ctx, f)
	if err != nil {
		return err
	}

	again := ", and run the command again: " + s.NextCommand(completed)
	for _, port := range ports {
		servesOutgoing := slices.ContainsFunc(f.bundle, func(root *x509.Certificate) bool { return completed.isOutgoing(root) && comesFrom(port.chain, root) })
		if !servesOutgoing {
			continue
		}
		if completed.Phase == PhaseIssue {
			return refusef("add its files to tls.cert_files and tls.key_files"+again,
				"%s of node %s still serves a certificate of the outgoing authority", port.address.Host, port.node)
		}
		if !s.admitsIncoming(ctx, f, port) {
			return refusef("add its file of authorities to tls.ca_files, or restart the members without a limit on names such as --peer-cert-allowed-cn"+again,
				"%s of node %s would refuse the new certificates of its peers", port.address.Host, port.node)
		}
	}
	return nil
}

// admitsIncoming reports whether a port accepts members with certificates of the incoming authority.
func (s *System) admitsIncoming(ctx context.Context, f *folder, port memberPort) bool {
	if !f.progress.Adopts {
		// If it refuses the present authority too, it objects to the name in tidal's test, which a rotation does not change.
		return len(port.wronglyRefused) == 0 || slices.ContainsFunc(port.wronglyRefused, f.root.Equal)
	}

	// A move changes the members' common names, so only a real certificate shows the outcome.
	holders := holdersOf(s.Cluster)
	issued, err := f.issuedTo(holders[slices.IndexFunc(holders, func(h holder) bool { return h.ID == port.node })])
	if err != nil {
		return false
	}
	pair, err := issued.keyPair()
	if err != nil { // Only the node has its key.
		return len(port.wronglyRefused) == 0
	}
	result, err := shakeHands(ctx, port.address, pair)
	return err == nil && result.Refusal == nil
}

// checkOwnCertificate refuses a phase that would lock out the recipe's own probes.
func (s *System) checkOwnCertificate(next Progress) error {
	if s.Client.Cert == "" {
		return nil
	}
	chain, err := readCertificates(s.Client.Cert)
	if err != nil {
		return err
	}
	bundle, err := readCertificates(authority.BundleFile(s.Dir))
	if err != nil {
		return err
	}
	for _, root := range bundle {
		if next.drops(root) && comesFrom(chain, root) {
			admin := pki.ClientFiles(s.Dir, "admin")
			hint := fmt.Sprintf("set cert = %q and key = %q in the recipe, and run the command again. "+
				"If the system takes its users from certificates, issue one for tidal's present user instead", admin.Cert, admin.Key)
			return refusef(hint, "the recipe's own certificate %s comes from the outgoing authority", s.Client.Cert)
		}
	}
	return nil
}
