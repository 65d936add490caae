package delivery

import (
	"context"
	"crypto/x509"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/cmd/tidal/internal/authority"
	"tidal/node/unstable/certrules"
)

// concurrentNodes stays below the ten unfinished logins that an sshd on a jump host allows.
const concurrentNodes = 8

// comparison sets the files that a node should have beside those that it has and serves.
type comparison struct {
	node

	folder    *folder
	want      wantedFiles
	installed installedFiles
	endpoints []endpoint
	silence   error // It says why the node's files or endpoints are unknown, or is nil.
}

// compare changes nothing. It fails only for a problem of the folder.
func (f *folder) compare(ctx context.Context, n node) (*comparison, error) {
	want, err := f.wantedBy(n)
	if err != nil {
		return nil, err
	}
	c := &comparison{node: n, folder: f, want: want}
	c.installed, c.silence = n.readFiles(ctx)
	if c.silence == nil {
		c.endpoints, c.silence = f.endpointsOf(ctx, n)
	}
	return c, ctx.Err()
}

func (f *folder) compareAll(ctx context.Context, nodes []node) ([]*comparison, error) {
	all := make([]*comparison, len(nodes))
	var group errgroup.Group
	group.SetLimit(concurrentNodes)
	for i, n := range nodes {
		group.Go(func() (err error) {
			all[i], err = f.compare(ctx, n)
			return err
		})
	}
	return all, group.Wait()
}

// wantedLeaves returns the certificates of which each address should serve one.
func (c *comparison) wantedLeaves() []*x509.Certificate {
	if c.want.chain == nil {
		return c.installed.leaves
	}
	return c.want.chain[:1]
}

func (c *comparison) hasWantedLeaf() bool {
	return c.want.chain == nil || c.installed.hasLeaf(c.want.chain[0])
}

func (c *comparison) trustChanges() bool {
	hasBundle := c.folder.equalsBundle(c.installed.bundles) && c.folder.equalsBundle(c.installed.previous)
	return !hasBundle || slices.ContainsFunc(c.endpoints, func(e endpoint) bool { return e.checkTrust() != nil })
}

func (c *comparison) isCurrent() bool {
	servesAnother := slices.ContainsFunc(c.endpoints, func(e endpoint) bool { return e.checkServes(c.wantedLeaves()...) != nil })
	return c.hasWantedLeaf() && !servesAnother && !c.trustChanges() && !c.installed.isUnconfirmed()
}

func (c *comparison) hasExpired() bool { return slices.ContainsFunc(c.endpoints, endpoint.hasExpired) }

// needsRestart reports whether a reload cannot be relied on. That includes a node that keeps its
// certificate, because no new serial number would prove that it has read the new bundle.
func (c *comparison) needsRestart() bool {
	return !c.CanReload || c.want.chain == nil || (c.RestartForTrust && c.trustChanges())
}

// checkAuthority refuses certificates that the node, or its clients, may not trust yet.
func (c *comparison) checkAuthority() error {
	if c.want.chain == nil {
		return nil
	}
	f := c.folder
	hint := "is this the cluster's folder? To move the cluster to its authority: " + command("tidal", "certs", "rotate", "--cluster", c.cluster.Config.Name)
	lacksRoot := slices.ContainsFunc(c.installed.bundles, func(bundle []*x509.Certificate) bool {
		return !slices.ContainsFunc(bundle, f.root.Equal)
	})
	for _, e := range c.endpoints {
		if lacksRoot || slices.ContainsFunc(e.wronglyRefused, f.root.Equal) {
			return refusef(hint, "node %s does not trust the authority in %s", c.Node, f.dir)
		}
		if !comesFrom(e.chain, f.root) && f.progress.Phase != PhaseIssue {
			return refusef(hint, "node %s serves a certificate of %q, so its clients may not trust the authority in %s", c.Node, e.chain[0].Issuer.CommonName, f.dir)
		}
	}
	hasOtherKey := slices.ContainsFunc(c.installed.leaves, func(leaf *x509.Certificate) bool {
		return certrules.KeyOf(leaf) != certrules.KeyOf(c.want.chain[0])
	})
	if c.want.key == nil && hasOtherKey {
		return refusef("put the key beside its certificate", "the key for the new certificate of node %s is neither in %s nor on the node", c.Node, f.dir)
	}
	return nil
}

// checkNoTrustIsLost refuses a bundle that lacks an authority on which clients may depend.
func (c *comparison) checkNoTrustIsLost() error {
	f := c.folder
	for _, lost := range without(slices.Concat(c.installed.bundles...), f.bundle) {
		if time.Now().Before(lost.NotAfter) && !f.progress.drops(lost) {
			hint := "keep it with `" + command("tidal", "certs", "bundle", "add", "FILE", "--dir", f.dir) + "`; `tidal certs renew --force` drops it"
			return refusef(hint, "node %s trusts the authority %q, which %s lacks", c.Node, lost.Subject.CommonName, authority.BundleFile(f.dir))
		}
	}
	return nil
}
