package nodes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/recovery"
	"tidal/roll/await"
	"tidal/roll/certs/authority"
	"tidal/roll/certs/enrolment"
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

func (a *app) nodeReplaceCommand() *cli.Command {
	return &cli.Command{
		Name:      "replace",
		Usage:     "readmit a node that has lost its disk",
		UsageText: "tidal node replace NODE [--yes]",
		Description: "The cluster rejects the old disk permanently. Start the node with an empty disk: it keeps its id, and its\n" +
			"replicas are rebuilt. The command refuses a live node, and a node whose disk is needed for a quorum.",
		Flags:  append(console.ConnectFlags(), &cli.BoolFlag{Name: "yes", Usage: "skip the confirmation"}),
		Action: a.nodeReplace,
	}
}

func (a *app) nodeReplace(c *cli.Context) error {
	args, err := console.Args(c, "NODE")
	if err != nil {
		return err
	}
	node := args[0]
	if api.CheckNode(node) != nil {
		return fault.Usagef("node replace: %q is not a node id", node)
	}
	cl, err := a.ConnectToChange(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	if err := a.Confirm(c, "The data on the disk of node "+node+" is abandoned permanently.", node); err != nil {
		return err
	}
	if err := cl.ReplaceNode(c.Context, node); err != nil {
		return impact.ExplainRefusedReplacement(c.Context, cl, node, fmt.Errorf("replace the disk of node %s: %w", node, err))
	}
	a.adviseOnReplacedDisk(c.Context, cl, node)
	a.Notef("node %s may rejoin with an empty disk: start it; `tidal status` shows when it is live", node)
	a.adviseOnJoin(c.Context, cl, node)
	enrolment.OfferToken(c.Context, a, cl, node)
	return nil
}

// adviseOnJoin prints the setting that keeps a founder from forming a second cluster where the members cannot call it.
func (a *app) adviseOnJoin(ctx context.Context, cl *client.Client, id string) {
	var urls []string
	if s, err := cl.Status(ctx); err == nil { // the advice holds without the addresses
		for _, m := range s.Members {
			if m.Live && !m.Leaving && m.Node != id {
				urls = append(urls, strconv.Quote(m.Address))
			}
		}
	}
	a.Notef("if the members cannot reach node %s at its old address when it starts, first set cluster.join = [%s] in its configuration: "+
		"otherwise it may found a second cluster", id, cmp.Or(strings.Join(urls, ", "), "URL, ..."))
}

// adviseOnReplacedDisk prints whether the old data of a replaced node may be deleted.
func (a *app) adviseOnReplacedDisk(ctx context.Context, cl *client.Client, id string) {
	if err := recovery.ConfirmRedundant(ctx, cl, id); err != nil {
		a.Notef("keep the old data directory of node %s, which may hold the last copy: %v", id, err)
		return
	}
	a.Notef("a quorum of the other nodes has every table of node %s: its old data directory can be emptied", id)
}
