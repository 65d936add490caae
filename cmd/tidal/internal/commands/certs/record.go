package certs

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/kit/fault"
	"tidal/node/kit/shelltext"
	"tidal/pki"
	"tidal/roll/certs/authority"
	"tidal/roll/contexts"
)

// recordingRevocations makes a command that revokes end by copying the cluster's list into the authority's directory.
// That also covers what the command cannot name itself, such as the key behind an automatic certificate.
func (a *app) recordingRevocations(command *cli.Command) *cli.Command {
	revoke := command.Action
	command.Action = func(c *cli.Context) error {
		err := revoke(c)
		mayBeCommitted := err == nil || fault.CodeOf(err) == fault.NotReady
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
func (a *app) recordRevocations(ctx context.Context, target contexts.Target, dir string) {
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

// ShutOutRemovedNodes revokes the certificates that removed nodes still have, and records the cluster's revocations in the
// authority's directory. The cluster itself revokes only the key that a node has last reported, and a node may have older
// keys, or may have left before its first report.
//
// formerMembers are those of the nodes that were members when the command began. The others are spared, because they may
// have got a new key since their removal, with which they are to join again.
func ShutOutRemovedNodes(c *cli.Context, sh console.App, target contexts.Target, nodes, formerMembers []string) error {
	if target.CA == "" {
		return nil // A plaintext cluster has no certificates.
	}
	a := &app{sh}
	dir := authority.DirectoryOf(target)

	for _, node := range formerMembers {
		if err := a.revokeRemovedNode(c.Context, target, dir, node); err != nil {
			return fault.WithHint(fmt.Errorf("node %s is removed, but may keep a valid certificate: %w", node, err),
				"`tidal certs revoke node/"+node+" "+authority.ClusterFlags(target)+"` revokes them all")
		}
	}
	a.recordRevocations(c.Context, target, dir)

	a.noteStanding(c, target, dir, func(s *standing) {
		for _, node := range nodes {
			s.noteStillAccepted(authority.NodeHolder(node))
		}
		s.noteSharedKey()
	})
	return nil
}

// revokeRemovedNode revokes the valid certificates of a removed node, unless a member depends on one of them.
func (a *app) revokeRemovedNode(ctx context.Context, target contexts.Target, dir, node string) error {
	s, err := a.standingIn(ctx, target, dir)
	if err != nil {
		return err
	}
	if s.askErr != nil {
		return s.askErr
	}
	cl, err := target.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()

	r := holderRevocation{standing: s, cl: cl, holder: authority.NodeHolder(node)}
	r.choose("key of node "+node+": removed from the cluster", false)
	r.enrolments = nil // The removal has withdrawn the node's own, so one that remains is its successor's.
	if len(r.revocations) == 0 || r.obstacle() != "" {
		return nil
	}
	return r.commit(ctx)
}

// NoteUnfinishedRemoval tells the user what remains to be done about the keys of nodes that are still leaving.
func NoteUnfinishedRemoval(c *cli.Context, sh console.App) {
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
		"`tidal certs renew node/%s --rekey --dir %s` makes a new key, and prints the steps that revoke this one", pki.Shared, shelltext.Quote(cmp.Or(s.Dir, "DIR")))
}
