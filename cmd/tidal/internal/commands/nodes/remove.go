package nodes

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/certs"
	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/poll"
	"tidal/node/kit/sleep"
	"tidal/roll/await"
	"tidal/roll/certs/authority"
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
		certs.NoteUnfinishedRemoval(c, a.App)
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
	if err = followRemoval(c.Context, a, cl, members, nodes, timeout); err != nil {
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
	return certs.ShutOutRemovedNodes(c, a.App, t, nodes, formerMembers)
}

// followRemoval waits until some nodes have left a cluster that had these members, and until the others know that.
func followRemoval(ctx context.Context, notes phrase.Notes, cl *client.Client, members []api.Member, nodes []string, timeout time.Duration) error {
	w := removalWatch{cl: cl, nodes: nodes, retired: map[string]bool{}}
	if err := await.Moves(ctx, notes, timeout, w.left); err != nil {
		return err
	}

	awaitForgotten(ctx, cl, members, nodes)
	return nil
}

// awaitForgotten waits until the remaining members have applied a removal, and so refuse the keys of its nodes. It skips
// a member that does not answer, which learns of the removal when it returns.
func awaitForgotten(ctx context.Context, cl *client.Client, members []api.Member, nodes []string) {
	const patience, interval = 3 * time.Second, 20 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	removed := func(m api.Member) bool { return slices.Contains(nodes, m.Node) }
	var asking sync.WaitGroup
	for _, m := range slices.DeleteFunc(slices.Clone(members), removed) {
		asking.Go(func() {
			for {
				s, err := cl.StatusOf(ctx, m.Address)
				if err != nil || !slices.ContainsFunc(s.Members, removed) || !sleep.For(ctx, interval) {
					return
				}
			}
		})
	}
	asking.Wait()
}

// removalWatch follows the removal of some nodes.
type removalWatch struct {
	cl      *client.Client
	nodes   []string
	retired map[string]bool // after that, a member of the same name is a new node
}

// left describes the remaining work, or returns "" once all nodes are removed.
func (w *removalWatch) left(ctx context.Context) (string, error) {
	b, err := w.cl.Balance(ctx)
	if err != nil {
		return "", err
	}
	var parts []string
	for _, node := range w.nodes {
		switch i := slices.IndexFunc(b.Nodes, func(n api.NodeLoad) bool { return n.Node == node }); {
		case i < 0:
			w.retired[node] = true
		case b.Nodes[i].Leaving:
			w.retired[node] = b.Nodes[i].Retired
			parts = append(parts, listing.Leaver(&b.Nodes[i]))
		case !w.retired[node]:
			return "", &poll.FinalError{Err: fault.WithCode(fault.Refused, fmt.Errorf("the removal of node %s was cancelled", node))}
		}
	}
	if len(parts) == 0 {
		return "", nil
	}
	return strings.Join(append(parts, listing.MoveDetails(&b)...), "; "), nil
}
