package nodes

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/roll/await"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/revocation"
	"tidal/roll/impact"
)

// disableFirst covers the case that no message can reach: the cluster never calls a removed node.
const disableFirst = "disable the service of a removed node before you delete its data directory: founders that start empty form a second cluster of the same name"

func (a *app) nodeRemoveCommand() *cli.Command {
	return &cli.Command{
		Name:      "remove",
		Usage:     "move all replicas off nodes and take the nodes out of the cluster",
		UsageText: "tidal node remove NODE... [--dead | --cancel] [--yes] [--no-wait] [--timeout 1h]",
		Description: "A removal that cannot finish is refused before anything moves. Each replica is copied before the old one is dropped.\n" +
			"At the end the node marks its data directory as removed and exits with code 0, and the cluster revokes its key unless\n" +
			"other nodes share it. The removal continues if this command is interrupted; run it again to follow the progress.",
		Flags: append(console.ConnectFlags(), console.CopyTimeoutFlag(),
			&cli.BoolFlag{Name: "dead", Usage: "the nodes are down and will not return"},
			&cli.BoolFlag{Name: "cancel", Usage: "keep nodes whose removal has not finished"},
			&cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"},
			console.WaitFlag(true, "the nodes have left"), console.NoWaitFlag()),
		Action: a.nodeRemove,
	}
}

func (a *app) nodeRemove(c *cli.Context) error {
	if !c.Args().Present() {
		_, err := console.Args(c, "NODE...")
		return err
	}
	r := api.Removal{Nodes: c.Args().Slice(), Dead: c.Bool("dead"), Cancel: c.Bool("cancel")}
	if err := r.Check(); err != nil {
		return fault.Usagef("node remove: %s", api.AsError(err).Message)
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	s, err := cl.Status(c.Context)
	if err != nil {
		return fmt.Errorf("ask for the members: %w", err)
	}
	nodes := strings.Join(r.Nodes, ", ")
	if !r.Cancel {
		impact.WarnOfLastIssuer(c.Context, a, cl, r.Nodes...)
		impact.WarnOfRemoval(a, s.Members, r.Nodes)
		impact.WarnOfLinks(c.Context, a, cl, r.Nodes...)
	}
	// A command that only follows a removal, or names no member, destroys nothing.
	beginsRemoval := slices.ContainsFunc(s.Members, func(m api.Member) bool { return slices.Contains(r.Nodes, m.Node) && !m.Leaving })
	if !r.Cancel && beginsRemoval {
		what := fmt.Sprintf("Cluster %s gives up %s and the data there permanently.", s.Cluster, nodes)
		if err = a.Confirm(c, what, strings.Join(r.Nodes, " ")); err != nil {
			return err
		}
	}
	switch err = cl.RemoveNodes(c.Context, r); {
	case err != nil && r.Cancel:
		return fmt.Errorf("cancel the removal of %s: %w", nodes, err)
	case err != nil:
		return fmt.Errorf("remove %s: %w", nodes, err)
	case r.Cancel:
		a.Notef("staying in the cluster: %s", nodes)
		return nil
	case !console.Waits(c):
		a.Notef("removing %s: `tidal cluster balance` shows the progress", nodes)
		t, _ := a.Target(c) // The command has already connected to it.
		revocation.NoteUnfinishedRemoval(c.Context, a, t)
		a.Notef("%s", disableFirst)
		return nil
	}
	return a.awaitRemoval(c, s.Members, r.Nodes, console.Timeout(c))
}

func (a *app) awaitRemoval(c *cli.Context, members []api.Member, nodes []string, timeout time.Duration) error {
	t, err := a.Target(c)
	if err != nil {
		return err
	}
	for _, m := range members { // all given endpoints may be leaving
		if !slices.Contains(nodes, m.Node) && !slices.Contains(t.Endpoints, m.Address) {
			t.Endpoints = append(t.Endpoints, m.Address)
		}
	}
	cl, err := t.Connect()
	if err != nil {
		return err
	}
	defer cl.Close()
	if err = await.Removal(c.Context, a, cl, members, nodes, timeout); err != nil {
		return err
	}
	a.Notef("removed from the cluster: %s", strings.Join(nodes, ", "))
	authority.WarnOfFewIssuers(c.Context, a, cl)
	a.Notef("%s", disableFirst)

	var formerMembers []string
	for _, m := range members {
		if slices.Contains(nodes, m.Node) {
			formerMembers = append(formerMembers, m.Node)
		}
	}
	return revocation.ShutOutRemovedNodes(c.Context, a, t, nodes, formerMembers)
}
