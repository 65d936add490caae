package standing

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tidal/node/kit/files"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// AskTimeout limits the wait for the cluster's answer in commands that can also work without it.
const AskTimeout = 5 * time.Second

// Standing compares a directory of certificates with what its cluster really uses. The commands use
// it to tell the operator what remains to be done. For example, after `certs renew` has written a
// new file, the standing shows that node a still serves the old certificate, and prints the command
// that delivers the new one.
//
// The printed commands include the flags that select this cluster and directory. A standing never
// changes the cluster. If the cluster is unknown or does not answer, the advice is based on the
// directory alone.
type Standing struct {
	*authority.Inventory

	Notes  phrase.Notes
	Target contexts.Target // zero if no context belongs to the directory
	AskErr error           // the reason why the cluster has not answered
}

// Compare compares the directory dir with the cluster target. If the cluster does not answer, it
// records the reason in AskErr and still succeeds.
func Compare(ctx context.Context, notes phrase.Notes, target contexts.Target, dir string) (*Standing, error) {
	inventory, err := authority.ReadInventory(dir)
	if err != nil {
		return nil, err
	}
	s := &Standing{Inventory: inventory, Notes: notes, Target: target}
	if s.HasCluster() && !s.Target.IsGeneric() {
		s.AskErr = s.askBriefly(ctx)
	}
	return s, nil
}

func (s *Standing) askBriefly(ctx context.Context) error {
	cl, err := s.Target.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, AskTimeout)
	defer cancel()
	err = s.Ask(ctx, cl)
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("no answer within " + AskTimeout.String())
	}
	return err
}

// Note compares a directory with a cluster, and passes the result to note. Commands call it after their change has
// succeeded, so it only prints a warning if the comparison fails.
func Note(ctx context.Context, notes phrase.Notes, target contexts.Target, dir string, note func(*Standing)) {
	if target.CA == "" && !target.IsGeneric() {
		return // A plaintext cluster has no certificates.
	}
	s, err := Compare(ctx, notes, target, dir)
	if err != nil {
		notes.Notef("warning: the certificates in %s cannot be compared with the cluster: %v", dir, err)
		return
	}
	note(s)
}

// HasCluster reports whether a context or the command line names a cluster for the directory.
func (s *Standing) HasCluster() bool { return s.Target.Name != "" || len(s.Target.Endpoints) > 0 }

// Command returns a command line of `tidal certs` for this cluster and directory.
func (s *Standing) Command(words string) string {
	line := "tidal certs " + words + " " + authority.ClusterFlags(s.Target)
	if s.Dir != "" && !files.AreSame(s.Dir, authority.DirectoryOf(s.Target)) {
		line += " --dir " + shelltext.Quote(s.Dir)
	}
	return line
}

// next prints a step, with its command on a line of its own for copying.
func (s *Standing) next(purpose, commandLine string) {
	s.Notes.Notef("next: %s:\n  %s", purpose, commandLine)
}

// Clusters finds the cluster that belongs to a directory of certificates, among the operator's contexts.
type Clusters struct {
	contexts.Selector

	Selected func() (contexts.Target, error) // returns the cluster that the command line selects
}

// Compare compares dir with what the cluster that uses it reports.
func (c Clusters) Compare(ctx context.Context, dir string) (*Standing, error) {
	return Compare(ctx, c.Notes, c.Of(dir), dir)
}

// NoteSelected is Note for the selected cluster and its directory of certificates, if it has one.
func (c Clusters) NoteSelected(ctx context.Context, note func(*Standing)) {
	target, _ := c.Selected() // The error is ignored, because the command has already connected to this target.
	Note(ctx, c.Notes, target, authority.DirectoryOf(target), note)
}

// Of returns the cluster that uses the authority in dir, or the zero Target. If several
// contexts match, it prefers the selected one. It reads only local files, so that no unrelated
// cluster gets a request.
func (c Clusters) Of(dir string) contexts.Target {
	root, err := pki.ReadCert(authority.RootFile(dir))
	if err != nil {
		return contexts.Target{}
	}
	cluster := certrules.SignsFor(root)

	selected, _ := c.Selected() // The commands that work on files need no context.
	candidates := []contexts.Target{selected}
	path, _ := c.ContextsPath()
	file, _ := contexts.ReadContexts(path)
	for _, name := range append([]string{cluster}, slices.Sorted(maps.Keys(file.Clusters))...) {
		if target, missing := c.ContextTarget(path, file, name); missing == nil {
			candidates = append(candidates, target)
		}
	}

	for _, target := range candidates {
		trustsRoot := TrustsAuthority(target, dir)
		if target.IsGeneric() && (trustsRoot || target.Name == cluster) {
			return target
		}
		if trustsRoot && isOfCluster(target.Cert, cluster) {
			return target
		}
	}
	return contexts.Target{}
}

// TrustsAuthority reports whether the trust bundle of a context contains the root of a directory.
func TrustsAuthority(target contexts.Target, dir string) bool {
	root, err := pki.ReadCert(authority.RootFile(dir))
	if err != nil {
		return false
	}
	bundle, _ := pki.ReadCerts(target.CA) // A context without a readable bundle trusts nothing.
	return slices.ContainsFunc(bundle, root.Equal)
}

func isOfCluster(certificateFile, cluster string) bool {
	certificate, err := pki.ReadCert(certificateFile)
	return err == nil && len(certificate.URIs) > 0 && certificate.URIs[0].Host == cluster
}
