package nodes

import (
	"cmp"
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/recovery"
	"tidal/roll/certs/enrolment"
	"tidal/roll/impact"
)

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
