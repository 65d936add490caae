package delivery

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/unstable/files"
	"tidal/pki"
	"tidal/roll/generic"
)

// Rolls runs the rolls that deliver a folder. It gives each of their runners to Attach.
type Rolls interface {
	// CheckFree fails if a roll is open that Resume would not continue.
	CheckFree(ctx context.Context, dir string) error
	// Resume finishes the folder's interrupted or paused roll, if there is one.
	Resume(ctx context.Context, dir string) error
	// Start rolls some nodes. If it is going to restart one, the roll's checks must pass first.
	Start(ctx context.Context, dir string, nodes []string, restarts bool) error
}

// System is a cluster of another system, together with the folder that issues its certificates.
// Its methods are the work of the commands renew, rotate and check.
type System struct {
	Cluster *generic.Cluster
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
		return shell.WithCode(shell.ExitConfig, err)
	}
	defer func() { _ = files.Unlock(lock) }() // Nothing is written to it.
	if err = files.TryLock(lock); err != nil {
		return shell.WithCode(shell.ExitLocked, fmt.Errorf("another command is delivering the certificates in %s: %w", s.Dir, err))
	}
	if err = s.checkFoldersApart(); err != nil {
		return err
	}
	if err = s.Rolls.CheckFree(ctx, s.Dir); err != nil {
		return err
	}
	return work()
}

// checkFoldersApart refuses nodes that would overwrite each other's files.
func (s *System) checkFoldersApart() error {
	owners := map[string]string{}
	for _, n := range nodesOf(s.Cluster) {
		host := s.Cluster.Config.Value(n.Node, "host")
		place := host + ":" + n.Dir
		if other, isTaken := owners[place]; isTaken && host != "" {
			return refusef("give each node a folder of its own, with {node} in tls.dir", "nodes %s and %s share %s", other, n.Node, place)
		}
		owners[place] = n.Node
	}
	return nil
}

// Renew renews certificates in the folder, and brings each node up to date with it. A node that does
// not answer is an error, but does not keep the others from being renewed. With dropsRoots, the
// nodes get the folder's bundle even if they trust further authorities.
func (s *System) Renew(ctx context.Context, renewal pki.Renewal, dropsRoots bool) error {
	return s.exclusively(ctx, func() error {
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
			s.Notef("no certificate is due; --all also renews those that are not yet in the last third of their life")
		}
		return s.deliver(ctx, rules{skipsSilentNodes: true, dropsRoots: dropsRoots})
	})
}

// renewInFolder renews the selected certificates without delivering them, and reports whether there
// were any.
func (s *System) renewInFolder(ctx context.Context, renewal pki.Renewal) (hasRenewed bool, err error) {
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
		if file.Kind == "client" {
			s.Notef("client %s has a new certificate in %s: copy it to wherever else that client runs", file.Name, filepath.Dir(file.Path))
		}
	}
	return hasRenewed, nil
}

// rules holds the points in which a renewal is more lenient than a rotation.
type rules struct {
	skipsSilentNodes bool
	dropsRoots       bool
}

// workList is the result of comparing all nodes with the folder.
type workList struct {
	nodes    []string // These differ from the folder.
	restarts bool
	silences []error
	// reissue names the certificates of nodes at which only the bundle would change. They are signed
	// anew, so that the served serial number proves the reload. Patroni does not even read its
	// authorities again unless that number has changed.
	reissue []string
}

// deliver brings the nodes up to date with the folder. It starts no roll if they are.
func (s *System) deliver(ctx context.Context, allowed rules) error {
	if err := s.Rolls.Resume(ctx, s.Dir); err != nil {
		return err
	}
	work, err := s.listWork(ctx, allowed)
	if err == nil && len(work.reissue) > 0 {
		if _, err = s.renewInFolder(ctx, pki.Renewal{What: work.reissue}); err == nil {
			work, err = s.listWork(ctx, allowed) // Further nodes may share those certificates.
		}
	}
	if err != nil {
		return err
	}
	if len(work.nodes) > 0 {
		how := "a reload"
		if work.restarts {
			how = "a restart"
		}
		s.Notef("these nodes get new files and %s, one at a time and any leader last: %s", how, strings.Join(work.nodes, ", "))
		if err = s.Rolls.Start(ctx, s.Dir, work.nodes, work.restarts); err != nil {
			return err
		}
	}
	if len(work.silences) > 0 {
		err = fmt.Errorf("not all nodes are known to be up to date: %w", errors.Join(work.silences...))
		return shell.WithHint(shell.WithCode(shell.ExitDegraded, err), silenceHint)
	}
	return nil
}

const silenceHint = "each node must run, and have the files that the table tls of its recipe names; then run the command again"

func (s *System) listWork(ctx context.Context, allowed rules) (workList, error) {
	f, err := readFolder(s.Dir, s.Client)
	if err != nil {
		return workList{}, err
	}
	all, err := f.compareAll(ctx, nodesOf(s.Cluster))
	if err != nil {
		return workList{}, err
	}
	return workFor(all, allowed)
}

// workFor fails if it is unsafe to deliver to any of the nodes.
func workFor(all []*comparison, allowed rules) (workList, error) {
	var work workList
	for _, c := range all {
		if c.silence != nil {
			work.silences = append(work.silences, c.silence)
			continue
		}
		if err := c.checkAuthority(); err != nil {
			return work, err
		}
		if err := c.checkNoTrustIsLost(); err != nil && !allowed.dropsRoots {
			return work, err
		}
		if c.isCurrent() {
			continue
		}
		work.nodes = append(work.nodes, c.Node)
		if c.needsRestart() && !c.hasExpired() {
			work.restarts = true
		}
		if !c.needsRestart() && c.trustChanges() && c.hasWantedLeaf() {
			work.reissue = append(work.reissue, "node/"+c.folder.holderOf(c.Node))
		}
	}
	switch {
	case len(work.silences) == len(all):
		return work, shell.WithHint(shell.WithCode(shell.ExitUnreachable, work.silences[0]), silenceHint)
	case len(work.silences) > 0 && !allowed.skipsSilentNodes:
		return work, refusef(silenceHint, "a rotation needs every node: %v", work.silences[0])
	}
	return work, nil
}
