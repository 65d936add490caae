package certs

import (
	"bytes"
	"context"
	"crypto/x509"
	"errors"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// askTimeout limits the wait for the cluster's answer in commands that can also work without it.
const askTimeout = 5 * time.Second

// standing compares a directory of certificates with what its cluster really uses. The commands use
// it to tell the operator what remains to be done. For example, after `certs renew` has written a
// new file, the standing shows that node a still serves the old certificate, and prints the command
// that delivers the new one.
//
// The printed commands include the flags that select this cluster and directory. A standing never
// changes the cluster. If the cluster is unknown or does not answer, the advice is based on the
// directory alone.
type standing struct {
	*authority.Inventory

	notes  phrase.Notes
	target contexts.Target // zero if no context belongs to the directory
	askErr error           // the reason why the cluster has not answered
}

// standingOf looks through the user's contexts for the cluster that uses dir, and compares dir with
// what that cluster reports.
func (a *app) standingOf(c *cli.Context, dir string) (*standing, error) {
	return a.standingIn(c.Context, a.clusterOf(c, dir), dir)
}

// standingIn compares the directory dir with the cluster target. If the cluster does not answer, it
// records the reason in askErr and still succeeds.
func (a *app) standingIn(ctx context.Context, target contexts.Target, dir string) (*standing, error) {
	inventory, err := authority.ReadInventory(dir)
	if err != nil {
		return nil, err
	}
	s := &standing{Inventory: inventory, notes: a, target: target}
	if s.hasCluster() && !s.isOtherSystem() {
		s.askErr = s.askBriefly(ctx)
	}
	return s, nil
}

func (s *standing) askBriefly(ctx context.Context) error {
	cl, err := s.target.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()
	err = s.Ask(ctx, cl)
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("no answer within " + askTimeout.String())
	}
	return err
}

func (s *standing) hasCluster() bool { return s.target.Name != "" || len(s.target.Endpoints) > 0 }

func (s *standing) isOtherSystem() bool { return s.target.IsGeneric() }

// clusterOf returns the cluster that uses the authority in dir, or the zero Target. If several
// contexts match, it prefers the selected one. It reads only local files, so that no unrelated
// cluster gets a request.
func (a *app) clusterOf(c *cli.Context, dir string) contexts.Target {
	root, err := pki.ReadCert(authority.RootFile(dir))
	if err != nil {
		return contexts.Target{}
	}
	cluster := certrules.SignsFor(root)
	selected, _ := a.Target(c) // The commands that work on files need no context.
	candidates := []contexts.Target{selected}
	path, _ := a.Selector().ContextsPath()
	file, _ := contexts.ReadContexts(path)
	for _, name := range append([]string{cluster}, slices.Sorted(maps.Keys(file.Clusters))...) {
		if target, missing := a.Selector().ContextTarget(path, file, name); missing == nil {
			candidates = append(candidates, target)
		}
	}
	for _, target := range candidates {
		trustsRoot := trusts(target, root)
		if target.IsGeneric() && (trustsRoot || target.Name == cluster) {
			return target
		}
		if trustsRoot && isOfCluster(target.Cert, cluster) {
			return target
		}
	}
	return contexts.Target{}
}

// trusts reports whether the trust bundle of a context contains root.
func trusts(target contexts.Target, root *x509.Certificate) bool {
	bundle, _ := pki.PublicPEM(target.CA) // A context without a readable bundle trusts nothing.
	return bytes.Contains(bundle, certrules.EncodePEM(root))
}

// contextTrustsAuthority reports whether the cluster's context trusts the root in the directory.
func (s *standing) contextTrustsAuthority() bool {
	root, err := pki.ReadCert(authority.RootFile(s.Dir))
	return err == nil && trusts(s.target, root)
}

func isOfCluster(certificateFile, cluster string) bool {
	certificate, err := pki.ReadCert(certificateFile)
	return err == nil && len(certificate.URIs) > 0 && certificate.URIs[0].Host == cluster
}

func isSameFile(one, other string) bool {
	oneInfo, oneErr := os.Stat(one)
	otherInfo, otherErr := os.Stat(other)
	return oneErr == nil && otherErr == nil && os.SameFile(oneInfo, otherInfo)
}

func (s *standing) clusterFlags() string { return authority.ClusterFlags(s.target) }

// command returns a command line of `tidal certs` for this cluster and directory.
func (s *standing) command(words string) string {
	line := "tidal certs " + words + " " + s.clusterFlags()
	if s.Dir != "" && !isSameFile(s.Dir, authority.DirectoryOf(s.target)) {
		line += " --dir " + shelltext.Quote(s.Dir)
	}
	return line
}

// next prints a step, with its command on a line of its own for copying.
func (s *standing) next(purpose, commandLine string) {
	s.notes.Notef("next: %s:\n  %s", purpose, commandLine)
}
