package delivery

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"tidal/pki/certchain"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// comparison sets the files that a holder should have beside those that it has and serves.
type comparison struct {
	*inspection

	folder *folder
	want   wantedFiles
}

// compareAll inspects some holders, and finds the files that each should have. It changes nothing. A holder that does
// not answer is no error: its comparison has the cause in silence.
func (f *folder) compareAll(ctx context.Context, holders []holder) ([]*comparison, error) {
	var all []*comparison
	for _, found := range f.inspectAll(ctx, holders) {
		want, err := f.wantedBy(found)
		if err != nil {
			return nil, err
		}
		all = append(all, &comparison{inspection: found, folder: f, want: want})
	}
	return all, ctx.Err()
}

// wantedLeaves returns the certificates of which each address should serve one.
func (c *comparison) wantedLeaves() []*x509.Certificate {
	if c.want.chain == nil {
		return c.installed.leaves()
	}
	return c.want.chain[:1]
}

func (c *comparison) hasWantedLeaf() bool {
	return c.want.chain == nil || c.installed.hasOnlyLeaf(c.want.chain[0])
}

func (c *comparison) trustChanges() bool {
	if c.want.bundle == nil {
		return false
	}
	hasBundle := c.folder.equalsBundle(c.installed.bundles) && c.folder.equalsBundle(c.installed.previousBundles)
	return !hasBundle || slices.ContainsFunc(c.endpoints, func(e endpoint) bool { return e.checkTrust() != nil })
}

func (c *comparison) isCurrent() bool {
	servesAnother := slices.ContainsFunc(c.endpoints, func(e endpoint) bool { return e.checkServes(c.wantedLeaves()...) != nil })
	return c.hasWantedLeaf() && !servesAnother && !c.trustChanges() && !c.installed.isUnconfirmed
}

// needsRestart reports whether a reload cannot be relied on. That includes a node that gets only a
// bundle, because no new serial number would prove that it has read that.
func (c *comparison) needsRestart() bool {
	getsOnlyBundle := c.want.chain == nil && c.want.bundle != nil
	return !c.CanReload || getsOnlyBundle || (c.RestartForTrust && c.trustChanges())
}

// checkDeliverable refuses files of tidal's authority with which the holder or its clients may not work.
// Those of tls.sign were checked before they were put into the folder.
func (c *comparison) checkDeliverable() error {
	f := c.folder
	if !f.hasAuthority() {
		return nil
	}
	if err := c.checkLosesNoKey(); err != nil {
		return err
	}
	if c.want.chain == nil {
		return c.checkNotExpiredForMove()
	}

	check := c.checkNodeKnowsAuthority
	if c.IsClient() {
		check = c.checkClientKeepsIdentity
	}
	if err := check(); err != nil {
		return err
	}

	hasOtherKey := slices.ContainsFunc(c.installed.leaves(), func(leaf *x509.Certificate) bool {
		return certrules.KeyOf(leaf) != certrules.KeyOf(c.want.chain[0])
	})
	if c.want.key == nil && hasOtherKey {
		return refusef("put the key beside its certificate", "the key for the new certificate of %s is neither in %s nor on the node", c, f.dir)
	}
	return nil
}

// checkNodeKnowsAuthority refuses certificates that the node, or its clients, may not trust yet.
func (c *comparison) checkNodeKnowsAuthority() error {
	f := c.folder
	hint := "is this the cluster's folder? To renew under the cluster's present authority, set tls.sign. To move it to that of the folder: " +
		command("tidal", "certs", "rotate", "--cluster", c.cluster.Config.Name)

	lacksRoot := slices.ContainsFunc(c.installed.bundles, func(bundle []*x509.Certificate) bool {
		return !slices.ContainsFunc(bundle, f.root.Equal)
	})
	refusesRoot := slices.ContainsFunc(c.endpoints, func(e endpoint) bool { return slices.ContainsFunc(e.wronglyRefused, f.root.Equal) })
	if lacksRoot || refusesRoot {
		return refusef(hint, "%s does not trust the authority in %s", c, f.dir)
	}

	clientsAreReady := f.progress.Phase == PhaseIssue || f.postponesDrop
	for _, e := range c.endpoints {
		if f.isForeign(e.chain) && !clientsAreReady {
			return refusef(hint, "%s serves a certificate of %q, so its clients may not trust the authority in %s", c, e.chain[0].Issuer.CommonName, f.dir)
		}
	}
	return nil
}

// checkNoTrustIsLost refuses a bundle that lacks an authority on which clients may depend, and the
// replacement of a file that has more than tidal can read.
func (c *comparison) checkNoTrustIsLost() error {
	if c.want.bundle == nil {
		return nil
	}

	f := c.folder
	for _, lost := range certchain.Without(slices.Concat(c.installed.bundles...), f.bundle) {
		if time.Now().Before(lost.NotAfter) && !f.progress.drops(lost) {
			hint := "keep it with `" + command("tidal", "certs", "bundle", "add", "FILE", "--dir", f.dir) + "`, where FILE has it as `openssl x509` prints it; " +
				"`tidal certs renew --force` drops it"
			return refusef(hint, "%s trusts the authority %q, which %s lacks", c, lost.Subject.CommonName, authority.BundleFile(f.dir))
		}
	}

	for at, name := range c.CAFiles {
		if blockType, hasMore := c.installed.unreadBlocks[name]; hasMore && c.replacesBundle(at, c.want.bundle) {
			hint := "move that block into a file of its own, or mend it; `tidal certs renew --force` drops it"
			return refusef(hint, "%s has a block %q that tidal cannot carry over, and its authorities must change", c.placeOf(name), blockType)
		}
	}
	return nil
}
