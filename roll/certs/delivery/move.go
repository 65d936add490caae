package delivery

import (
	"context"
	"crypto/x509"
	"encoding/base64"
	"slices"

	"tidal/pki"
	"tidal/pki/certchain"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// A move is a rotation from somebody else's authority to tidal's. These rules say when one is safe.

// signerInstead is the way on for a cluster that cannot move.
const signerInstead = "keep your own authority, and let tidal renew under it with the recipe's key tls.sign; see " + referencePage

// chainsInUse returns what a node serves, and what its files have for other ports.
func (i *inspection) chainsInUse() [][]*x509.Certificate {
	chains := slices.Clone(i.installed.chains)
	for _, e := range i.endpoints {
		chains = append(chains, e.chain)
	}
	return chains
}

func (c *comparison) usesAnotherAuthority() bool {
	return !c.IsClient() && slices.ContainsFunc(c.chainsInUse(), c.folder.isForeign)
}

// planMove returns the fingerprints of the authorities that the nodes leave. It fails if the move is not safe.
func (s *System) planMove(ctx context.Context, f *folder, all []*comparison) ([]string, error) {
	var outgoing []string
	var firstPhase []*comparison
	for _, c := range all {
		if err := c.checkMovable(); err != nil {
			return nil, err
		}
		others, err := c.otherAuthorities()
		if err != nil {
			return nil, err
		}
		outgoing = append(outgoing, others...)
		firstPhase = append(firstPhase, &comparison{inspection: c.inspection, folder: f, want: wantedFiles{bundle: f.bundle}})
	}

	// Try the checks of the phase trust, in which the holders get only the bundle.
	if _, err := workFor(firstPhase, rules{}); err != nil {
		return nil, err
	}

	ports, err := s.knownMemberPorts(ctx, f)
	if err != nil {
		return nil, err
	}
	for _, port := range ports {
		node := all[slices.IndexFunc(all, func(c *comparison) bool { return c.ID == port.node })]
		if err = node.checkMoveCovers(ctx, port.endpoint); err != nil {
			return nil, err
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(outgoing))), nil
}

func (c *comparison) checkMovable() error {
	if !c.hasFiles() {
		return nil // workFor reports the silence.
	}
	if c.IsClient() {
		return c.checkClientKeepsIdentity()
	}
	if err := c.checkNotExpiredForMove(); err != nil {
		return err
	}

	for i, bundle := range c.installed.bundles {
		if !certchain.IsSameSet(bundle, c.installed.bundles[0]) {
			return refusef(signerInstead, "%s trusts different authorities in %s and %s. tidal's authority is one for all, "+
				"so the move would admit every client as a peer", c, c.CAFiles[0], c.CAFiles[i])
		}
	}

	// Peers and clients may dial names that the recipe does not mention.
	for _, leaf := range c.installed.leaves() {
		for _, name := range certrules.NamesOf(leaf) {
			if c.want.chain[0].VerifyHostname(name) != nil {
				hint := "make the folder anew with `tidal certs gen`, and list all names as in --node " + c.Node + "=NAME,ADDRESS"
				return refusef(hint, "the present certificate of %s is valid for %q, and its new one is not", c, name)
			}
		}
	}

	for _, e := range c.endpoints {
		if err := c.checkPortIsMovable(e); err != nil {
			return err
		}
	}
	return nil
}

// checkNotExpiredForMove refuses the first phase of a move, which restarts a node with its present certificate.
func (c *comparison) checkNotExpiredForMove() error {
	if c.IsClient() || !slices.ContainsFunc(c.chainsInUse(), certchain.HasExpired) {
		return nil
	}

	hint := "restart no node; " + signerInstead
	if c.folder.progress.Adopts {
		hint = "restart no node; end any paused roll with `" + command("tidal", "roll", "abort", "--cluster", c.cluster.Config.Name) +
			"`, and renew under your own authority with the recipe's key tls.sign. Remove that key again to continue the move"
	}
	return refusef(hint, "a certificate of %s has expired, so the node could not rejoin after the restart that the move needs", c)
}

func (c *comparison) checkPortIsMovable(e endpoint) error {
	if e.refusal != nil && len(c.folder.client) > 0 {
		return refusef(signerInstead, "%s refuses the recipe's client certificate, so it has an authority of its own or admits only certain names, "+
			"as with etcd's --peer-cert-allowed-cn. The move would either lock out the peers or admit every client", e.address.Host)
	}
	if !slices.ContainsFunc(c.installed.leaves(), e.chain[0].Equal) {
		return refusef("add its files to tls.cert_files and tls.key_files, or "+signerInstead,
			"%s serves a certificate that is in none of tls.cert_files, so the move would cut off %s", e.address.Host, c)
	}
	return nil
}

// checkMoveCovers requires that the recipe names the file of a port between members. No handshake tells
// that file from a copy, so it also looks for copies in the node's folder.
func (c *comparison) checkMoveCovers(ctx context.Context, port endpoint) error {
	if err := c.checkPortIsMovable(port); err != nil {
		return err
	}

	// The last full line of a certificate in PEM has a part of its signature, so no other certificate has that line.
	const lineLength = 64
	encoded := base64.StdEncoding.EncodeToString(port.chain[0].Raw)
	end := len(encoded) / lineLength * lineLength
	names, err := c.filesWith(ctx, encoded[end-lineLength:end])
	if err != nil {
		return err
	}

	isNamed := func(name string) bool { return slices.Contains(c.placesOf(c.replacedFiles()), c.placeOf(name)) }
	if copies := slices.DeleteFunc(names, isNamed); len(copies) > 0 {
		hint := "add that file and its key to tls.cert_files and tls.key_files, or move it away if nothing reads it; or " + signerInstead
		return refusef(hint, "%s may serve its certificate from %q in %s, which the recipe does not name", port.address.Host, copies[0], c.Dir)
	}
	return nil
}

// otherAuthorities returns the fingerprints of the authorities, apart from the folder's own, whose
// certificates a node uses.
func (c *comparison) otherAuthorities() ([]string, error) {
	f := c.folder
	var found []string
	for _, chain := range c.chainsInUse() {
		if c.IsClient() || !f.isForeign(chain) {
			continue
		}

		known := len(found)
		for _, root := range f.bundle {
			if certchain.ComesFrom(chain, root) {
				found = append(found, pki.Fingerprint(root))
			}
		}
		if len(found) == known {
			hint := "if peers and clients share that authority, add its root first: `" +
				command("tidal", "certs", "bundle", "add", "FILE", "--dir", f.dir) + "`; otherwise " + signerInstead
			return nil, refusef(hint, "%s has a certificate of %q, which %s lacks", c, chain[0].Issuer.CommonName, authority.BundleFile(f.dir))
		}
	}
	return found, nil
}

// postponeDropIfNeeded notices files that were added to the recipe during the phase drop of a move. They must
// get their certificates on all machines before the first node stops trusting the former authority.
func (f *folder) postponeDropIfNeeded(ctx context.Context, holders []holder) {
	if f.progress.Adopts && f.progress.Phase == PhaseDrop {
		f.postponesDrop = slices.ContainsFunc(f.inspectAll(ctx, holders), func(found *inspection) bool {
			return slices.ContainsFunc(found.installed.chains, f.isForeign)
		})
	}
}
