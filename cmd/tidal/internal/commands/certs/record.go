package certs

import (
	"cmp"
	"context"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/pki"
)

// recordingRevocations makes a command that revokes end by copying the cluster's list into the authority's directory.
// That also covers what the command cannot name itself, such as the key behind an automatic certificate.
func (a *app) recordingRevocations(command *cli.Command) *cli.Command {
	revoke := command.Action
	command.Action = func(c *cli.Context) error {
		err := revoke(c)
		mayBeCommitted := err == nil || shell.CodeOf(err) == shell.ExitNotReady
		if !mayBeCommitted {
			return err
		}

		// The command has already used this target and this directory, so neither can fail.
		target, _ := a.Target(c)
		dir, _ := renewingDir(c.String(flagDir), c.Args().First(), target)
		a.recordRevocations(c.Context, target, dir)
		return err
	}
	return command
}

// recordRevocations copies the revocations of a cluster into its directory, if this machine has that. The revocations
// are in force either way, so a failure is a warning.
func (a *app) recordRevocations(ctx context.Context, target shell.Target, dir string) {
	if dir == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, askTimeout)
	defer cancel()

	cl, err := target.Connect()
	if err == nil {
		defer cl.Close()
		err = authority.RecordRevocations(ctx, cl, dir)
	}
	if err != nil {
		a.Notef("warning: %s may lack a revocation, which the restore of an earlier backup would then undo: %v", dir, err)
	}
}

// RecordRemovedNodes records the revoked keys of removed nodes in the authority's directory. It tells the user which
// certificates of those nodes are still valid, and how to revoke them.
func RecordRemovedNodes(c *cli.Context, sh shell.App, target shell.Target, nodes []string) {
	a := &app{sh}
	dir := authority.DirectoryOf(target)
	a.recordRevocations(c.Context, target, dir)

	a.noteStanding(c, target, dir, func(s *standing) {
		for _, node := range nodes {
			s.noteStillAccepted(authority.NodeHolder(node))
		}
		s.noteSharedKey()
	})
}

// NoteUnfinishedRemoval tells the user what remains to be done about the keys of nodes that are still leaving.
func NoteUnfinishedRemoval(c *cli.Context, sh shell.App) {
	a := &app{sh}
	a.noteOwnStanding(c, func(s *standing) {
		if s.Dir != "" {
			a.Notef("next: repeat this command without --no-wait, which records the revoked keys in %s for a restore", s.Dir)
		}
		s.noteSharedKey()
	})
}

// noteSharedKey names the command that shuts out a removed host, if the members share a key that it may have too.
func (s *standing) noteSharedKey() {
	servesShared := func(m *authority.Member) bool { return m.Answered() && m.Folder() == pki.Shared }
	if !slices.ContainsFunc(s.Members, servesShared) {
		return
	}

	s.notes.Notef("warning: a removed host that has the shared key can still act as any node. "+
		"`tidal certs renew node/%s --rekey --dir %s` makes a new key, and prints the steps that revoke this one", pki.Shared, shell.Quote(cmp.Or(s.Dir, "DIR")))
}
