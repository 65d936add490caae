package delivery

import (
	"context"
	"slices"

	"tidal/cmd/tidal/internal/authority"
	"tidal/node/unstable/certrules"
	"tidal/pki"
)

// PlanRotation returns the state from which Rotate would go on, and changes nothing. For a new
// rotation it looks at every node, and fails if something is in the way.
func (s *System) PlanRotation(ctx context.Context, choices Rotation) (Progress, error) {
	for _, domain := range choices.Allow {
		if _, err := pki.ParseName(domain); err != nil {
			return Progress{}, err
		}
	}
	progress, err := ReadProgress(s.Dir)
	if err != nil {
		return progress, err
	}
	if progress.Phase == "" {
		return s.planNewRotation(ctx, choices)
	}
	hint := "complete it first: " + s.NextCommand(progress)
	hasOtherDomains := len(choices.Allow) > 0 && !slices.Equal(choices.Allow, progress.Allow)
	switch {
	case progress.GoesBack:
		return progress, refusef(hint, "a rollback is under way")
	case hasOtherDomains || (choices.Rekey && !progress.Rekeys):
		return progress, refusef(hint, "a rotation is under way, which began without this --allow or --rekey")
	}
	return progress, nil
}

func (s *System) planNewRotation(ctx context.Context, choices Rotation) (Progress, error) {
	f, err := readFolder(s.Dir, s.Client)
	if err != nil {
		return Progress{}, err
	}
	all, err := f.compareAll(ctx, nodesOf(s.Cluster))
	if err != nil {
		return Progress{}, err
	}
	progress := Progress{Format: progressFormat, Phase: PhaseTrust, Rekeys: choices.Rekey, Allow: choices.Allow}
	for _, c := range all {
		others, unknown := c.otherAuthorities()
		if unknown != nil {
			return progress, unknown
		}
		if choices.Rekey && c.want.key == nil {
			return progress, refusef("rotate without --rekey", "the key of node %s is not in %s, so it cannot be replaced here", c.Node, s.Dir)
		}
		progress.Outgoing = append(progress.Outgoing, others...)
	}
	progress.Outgoing = slices.Compact(slices.Sorted(slices.Values(progress.Outgoing)))
	progress.Adopts = len(progress.Outgoing) > 0
	if progress.Adopts {
		return progress, checkAdoption(all, choices)
	}
	progress.Outgoing = []string{pki.Fingerprint(f.root)}
	_, err = workFor(all, rules{})
	return progress, err
}

// otherAuthorities returns the fingerprints of the authorities, apart from the folder's own, whose
// certificates the node serves.
func (c *comparison) otherAuthorities() ([]string, error) {
	f := c.folder
	var found []string
	for _, e := range c.endpoints {
		if comesFrom(e.chain, f.root) {
			continue
		}
		known := len(found)
		for _, root := range f.bundle {
			if comesFrom(e.chain, root) {
				found = append(found, pki.Fingerprint(root))
			}
		}
		if len(found) == known {
			hint := "add that authority's root first: " + command("tidal", "certs", "bundle", "add", "FILE", "--dir", f.dir)
			return nil, refusef(hint, "node %s serves a certificate of %q, which %s lacks", c.Node, e.chain[0].Issuer.CommonName, authority.BundleFile(f.dir))
		}
	}
	return found, nil
}

// checkAdoption checks a move from another authority. The new certificates must have all names of
// the present ones, because peers and clients may dial names that the recipe does not mention.
func checkAdoption(all []*comparison, choices Rotation) error {
	if len(choices.Allow) > 0 {
		return refusef("leave out --allow", "the cluster moves to the folder's present authority, whose domains are fixed")
	}
	for _, c := range all {
		issued := c.want.chain[0]
		for _, leaf := range c.installed.leaves {
			for _, name := range certrules.NamesOf(leaf) {
				if issued.VerifyHostname(name) != nil {
					hint := "make the folder anew with `tidal certs gen`, and list all names as in --node " + c.Node + "=NAME,ADDRESS"
					return refusef(hint, "the present certificate of node %s is valid for %q, and its new one is not", c.Node, name)
				}
			}
		}
		c.want = wantedFiles{bundle: c.want.bundle} // The first phase delivers nothing else.
	}
	_, err := workFor(all, rules{})
	return err
}
