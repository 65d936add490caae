package nodes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/commands/hosts"
	"tidal/cmd/tidal/internal/console"
	"tidal/cmd/tidal/internal/listing"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
	"tidal/node/kit/poll"
	"tidal/node/rules/quorum"
	"tidal/roll/await"
	"tidal/roll/contexts"
	"tidal/roll/impact"
)

// app is the receiver of the commands in this package.
type app struct{ console.App }

// Command returns `tidal node`.
func Command(sh console.App) *cli.Command {
	a := &app{sh}
	timeout := console.TimeoutFlag("time limit for --wait", time.Minute)
	return &cli.Command{
		Name:  "node",
		Usage: "list, add, drain, restart, replace and remove nodes",
		Subcommands: []*cli.Command{
			{
				Name:   "list",
				Usage:  "list the nodes with their states and drain claims",
				Flags:  append(console.ConnectFlags(), console.WideOutputFlag()),
				Action: a.nodeList,
			},
			{
				Name:      "drain",
				Usage:     "hand over a node's tables, and keep it from owning any for a time",
				UsageText: "tidal node drain NODE [--ttl 10m] [--wait | --safe] [--hold] [--allow-unavailable]",
				Description: "A drain is a claim that expires after --ttl; the node then takes tables again. With --hold, the command\n" +
					"renews the claim until it is interrupted, and then releases it. If the command dies, the claim expires\n" +
					"after --ttl. A drain that fails releases its claim. The exit code is 7 if a quorum needs the node.\n\n" +
					"--safe admits one node at a time: it waits until no roll is open, all other nodes are ready, and the checks of a roll\n" +
					"pass. It exits with 7 if the node would not start again. Stop the node before the claim expires. --timeout then defaults to 1h.",
				Flags: append(console.ConnectFlags(), console.OutputFlag(), console.WaitFlag(false, "the node owns no table"), console.NoWaitFlag(), timeout,
					&cli.StringFlag{Name: "ttl", Usage: "`DURATION` of the claim", DefaultText: "10m, or 30s with --hold"},
					&cli.BoolFlag{Name: "safe", Usage: "return when the node can be stopped without harm"},
					&cli.BoolFlag{Name: "allow-unavailable", Usage: "drain a node that a quorum needs, so that its stop makes requests fail"},
					&cli.BoolFlag{Name: "hold", Usage: "keep the claim until interrupted"}),
				Action: a.nodeDrain,
			},
			{
				Name:      "undrain",
				Usage:     "end a node's drain, even if another operator holds the claim",
				UsageText: "tidal node undrain NODE",
				Flags:     append(console.ConnectFlags(), console.OutputFlag()),
				Action:    a.nodeUndrain,
			},
			{
				Name:      "restart",
				Usage:     "restart a node in place, with its installed binary and current configuration",
				UsageText: "tidal node restart NODE [--wait]",
				Description: "The restart is refused if the new binary fails `tidal serve --check`. The node's port stays open, so no\n" +
					"client is refused. If a quorum needs the node, the command warns. If the node may then cancel the restart, it waits too.",
				Flags:  append(console.ConnectFlags(), console.OutputFlag(), console.WaitFlag(false, "the node is ready again"), console.NoWaitFlag(), timeout),
				Action: a.nodeRestart,
			},
			hosts.AddCommand(sh),
			a.nodeReplaceCommand(),
			a.nodeRemoveCommand(),
		},
	}
}

func (a *app) nodeList(c *cli.Context) error {
	a.FitToTerminal(c)
	o, err := a.Open(c)
	if err != nil {
		return err
	}
	defer o.Client.Close()
	overview, err := o.Client.Overview(c.Context, api.TableQuery{})
	if err != nil {
		return fmt.Errorf("list the nodes: %w", err)
	}
	nodes := listing.Nodes(overview)
	if o.Format == console.FormatJSON {
		return a.WriteJSON(map[string][]listing.Node{"nodes": nodes})
	}
	rows := make([][]string, 0, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		row := n.Row() // node, state, tables, meta, address, zone, version, incarnation
		rows = append(rows, []string{row[0], row[1], phrase.OrDash(n.Phase), row[2], row[3], claimText(n.Claim), row[4], row[6], row[7], phrase.OrDash(n.Why)})
	}
	headings := []string{"NODE", "STATE", "PHASE", "TABLES", "META", "CLAIM", "ADDRESS", "VERSION", "INCARNATION", "REASON"}
	return a.WriteTable(headings, rows, "INCARNATION", "PHASE", "ADDRESS", "VERSION", "META", "CLAIM")
}

func claimText(c *api.Claim) string {
	if c == nil {
		return "-"
	}
	return fmt.Sprintf("%s, epoch %d, %s left", c.By, c.Epoch, c.EndsIn)
}

// openNode returns the argument NODE and a client, for a command that changes a node.
func (a *app) openNode(c *cli.Context) (node string, cl *client.Client, err error) {
	args, err := console.Args(c, "NODE")
	if err != nil {
		return "", nil, err
	}
	if err = api.CheckNode(args[0]); err != nil {
		return "", nil, fault.WithCode(fault.Usage, err)
	}
	cl, err = a.ConnectToChange(c)
	return args[0], cl, err
}

func (a *app) nodeDrain(c *cli.Context) error {
	o := api.NodeOrder{TTL: c.String("ttl"), By: contexts.Claimant()}
	if o.TTL == "" {
		o.TTL = "10m"
		if c.Bool("hold") {
			o.TTL = api.DefaultClaim.String()
		}
	}
	ttl, err := o.Duration()
	if err != nil {
		return console.BadDuration(c, "ttl", "1s to "+api.MaxClaim.String())
	}
	if c.Bool("safe") && c.Bool("no-wait") {
		return fault.Usagef("--safe and --no-wait exclude each other")
	}
	if c.Bool("safe") && c.Bool("allow-unavailable") {
		return fault.Usagef("--safe and --allow-unavailable exclude each other")
	}
	node, cl, err := a.openNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	d := &drain{app: a, cl: cl, node: node, order: o}
	if err = d.start(c, ttl); err != nil {
		if kept := d.release(c.Context); kept != nil {
			a.Notef("warning: %v", kept)
		}
		return fmt.Errorf("drain node %s: %w", node, err)
	}
	if d.report.Owned == 0 {
		a.Notef("node %s owns nothing", node)
	}
	if c.Bool("hold") {
		return d.hold(c.Context, ttl, c.Bool("safe"))
	}
	return a.printReport(console.Format(c), d.report)
}

// claimError attaches the exit code to a foreign claim or a failed check.
func claimError(err error) error {
	switch api.CodeOf(err) {
	case api.CodeClaimed:
		return fault.WithCode(fault.Locked, err)
	case api.CodeCheckFailed:
		return fault.WithCode(fault.Refused, err)
	default:
		return err
	}
}

// orderTimeout bounds an order that an interrupt does not end.
const orderTimeout = 10 * time.Second

// drain is a claim that this command holds.
type drain struct {
	app    *app
	cl     *client.Client
	node   string
	order  api.NodeOrder
	report api.NodeReport

	probation quorum.Probation // of the links, for a safe drain
}

// start takes the claim, and waits as the flags ask.
func (d *drain) start(c *cli.Context, ttl time.Duration) error {
	timeout := console.Timeout(c)
	if c.Bool("safe") {
		if !c.IsSet("timeout") {
			timeout = safeTimeout
		}
		return await.Work(c.Context, d.app, timeout, d.contend)
	}
	if err := d.checkQuorums(c); err != nil {
		return err
	}
	if err := d.renew(c.Context); err != nil {
		return claimError(err)
	}
	d.app.Notef("node %s hands over its %s; %s", d.node, plural.Count(d.report.Owned, "table"), claimText(d.report.Claim))
	if !console.Waits(c) && !c.Bool("hold") {
		return nil
	}
	return d.awaitEmpty(c.Context, timeout, ttl)
}

// checkQuorums refuses the drain of a node that a quorum needs, because a stop usually follows a drain.
func (d *drain) checkQuorums(c *cli.Context) error {
	if c.Bool("allow-unavailable") {
		impact.WarnOfStop(c.Context, d.app, d.cl, d.node)
		return nil
	}

	err := impact.CheckStop(c.Context, d.app, d.cl, d.node)
	if fault.CodeOf(err) == fault.Refused {
		return fault.WithHint(err, "--safe waits until the node may stop; --allow-unavailable drains it now, and its stop then makes requests fail")
	}
	return err
}

// release gives up the claim, if this command has taken it. It works after an interrupt too.
func (d *drain) release(ctx context.Context) error {
	if d.order.Epoch == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), orderTimeout)
	defer cancel()
	if _, err := d.cl.UndrainNode(ctx, d.node, d.order); err != nil {
		return fmt.Errorf("give up the claim on node %s: %w", d.node, err)
	}
	d.order.Epoch = 0
	d.app.Notef("the claim on node %s is given up", d.node)
	return nil
}

// renew takes the claim, or renews it with the epoch of the first answer.
func (d *drain) renew(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), orderTimeout) // release needs the answer's epoch
	defer cancel()
	r, err := d.cl.DrainNode(ctx, d.node, d.order)
	if err != nil {
		return err
	}
	d.report = r
	if r.Claim != nil {
		d.order.Epoch = r.Claim.Epoch
	}
	return nil
}

// awaitEmpty waits until the node owns nothing, and renews the claim meanwhile.
func (d *drain) awaitEmpty(ctx context.Context, timeout, ttl time.Duration) error {
	return poll.Until(ctx, timeout, min(ttl/3, await.NodeInterval), func(ctx context.Context) error {
		if err := d.renew(ctx); err != nil {
			if api.CodeOf(err) == api.CodeClaimed {
				return &poll.FinalError{Err: claimError(err)}
			}
			return err
		}
		if d.report.Owned > 0 {
			return fmt.Errorf("node %s still owns %s, which no other node can take now", d.node, plural.Count(d.report.Owned, "table"))
		}
		return nil
	})
}

// hold renews the claim until the command is interrupted, and then releases it. A safe claim also ends with the node's
// restart, because another node may be admitted then.
func (d *drain) hold(ctx context.Context, ttl time.Duration, safe bool) error {
	admitted := d.report.Incarnation
	d.app.Notef("holding the claim; interrupt this command to give it up")
	tick := time.NewTicker(ttl / 3)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			switch err := d.renew(ctx); {
			case safe && d.report.Incarnation != admitted:
				d.app.Notef("node %s has restarted", d.node)
				return d.release(ctx)
			case err == nil || ctx.Err() != nil:
			case api.CodeOf(err) == api.CodeClaimed:
				return fmt.Errorf("hold the claim on node %s: %w", d.node, claimError(err))
			default:
				d.app.Notef("tidal: the claim on node %s could not be renewed: %v", d.node, err)
			}
		case <-ctx.Done():
			return d.release(ctx)
		}
	}
}

func (a *app) nodeUndrain(c *cli.Context) error {
	node, cl, err := a.openNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	r, err := cl.UndrainNode(c.Context, node, api.NodeOrder{By: contexts.Claimant()})
	if err != nil {
		return fmt.Errorf("undrain node %s: %w", node, claimError(err))
	}
	if r.Draining {
		err = fmt.Errorf("node %s has no claim, but still drains: it is stopping, is being removed, or has a full disk", node)
		return cmp.Or(a.printReport(console.Format(c), r), fault.WithCode(fault.Degraded, err))
	}
	a.Notef("node %s takes tables again", node)
	return a.printReport(console.Format(c), r)
}

func (a *app) nodeRestart(c *cli.Context) error {
	node, cl, err := a.openNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	needed := impact.WarnOfStop(c.Context, a, cl, node)
	r, err := cl.RestartNode(c.Context, node, api.NodeOrder{By: contexts.Claimant()})
	if err != nil {
		return fmt.Errorf("restart node %s: %w", node, claimError(err))
	}
	a.Notef("node %s restarts in place; it is %s", node, r.Incarnation)
	if !console.Waits(c) && !needed {
		return a.printReport(console.Format(c), r)
	}
	if err = awaitNext(c.Context, cl, r, console.Timeout(c)); err != nil {
		return err
	}
	if r, err = nodeReport(c.Context, cl, node); err != nil {
		return fmt.Errorf("node %s has restarted: %w", node, err)
	}
	a.Notef("node %s is ready as %s", node, r.Incarnation)
	return a.printReport(console.Format(c), r)
}

// nodeReport fetches a node's current report. The phase is empty if the node does not answer.
func nodeReport(ctx context.Context, cl *client.Client, node string) (r api.NodeReport, err error) {
	all, err := cl.Nodes(ctx)
	if err != nil {
		return r, err
	}
	for _, n := range all {
		if n.Node == node && n.Lease != nil {
			r = api.NodeReport{
				Node: node, Incarnation: n.Lease.Incarnation, Phase: n.Phase, Draining: n.Lease.Draining, Owned: n.Owned,
				Claim: n.Claim, Certificates: n.Certificates,
			}
		}
	}
	if r.Node == "" {
		return r, fault.WithCode(fault.NotReady, errors.New("it has no lease any more"))
	}
	return r, nil
}

// awaitNext waits until a new incarnation of the node has a lease and is ready.
func awaitNext(ctx context.Context, cl *client.Client, was api.NodeReport, timeout time.Duration) error {
	begun := false
	return poll.Until(ctx, timeout, await.NodeInterval, func(ctx context.Context) error {
		now, err := memberNamed(ctx, cl, was.Node)
		if err != nil {
			return err
		}
		if l := now.Local; l != nil && l.Incarnation == was.Incarnation {
			if begun && l.Phase == "serving" {
				err = fault.WithCode(fault.NotReady, fmt.Errorf("node %s has cancelled its restart, and keeps serving", was.Node))
				return &poll.FinalError{Err: fault.WithHint(err, "`tidal events` shows the cause")}
			}
			begun = l.Phase == "drain"
		}
		if now.Lease == nil || now.Lease.Incarnation == was.Incarnation {
			return fmt.Errorf("the other nodes have not seen %s restart yet", was.Node)
		}
		if why := await.LacksReady(now); why != "" {
			return fmt.Errorf("node %s: %s", was.Node, why)
		}
		return nil
	})
}

func (a *app) printReport(format string, r api.NodeReport) error {
	if format == console.FormatJSON {
		return a.WriteJSON(r)
	}
	draining := strconv.FormatBool(r.Draining)
	return a.WriteTable([]string{"NODE", "PHASE", "DRAINING", "TABLES", "CLAIM", "INCARNATION"}, [][]string{
		{r.Node, r.Phase, draining, strconv.Itoa(r.Owned), claimText(r.Claim), r.Incarnation.String()},
	})
}

// memberNamed returns a node's record with its own answer.
func memberNamed(ctx context.Context, cl *client.Client, node string) (*api.MemberView, error) {
	o, err := cl.Overview(ctx, api.TableQuery{})
	if err != nil {
		return nil, err
	}
	var names []string
	for i := range o.Members {
		if o.Members[i].Node == node {
			return &o.Members[i], nil
		}
		names = append(names, o.Members[i].Node)
	}
	return nil, &poll.FinalError{Err: fault.WithHint(
		&api.Error{Code: api.CodeNodeNotFound, Message: "there is no node " + node + " in cluster " + o.Status.Cluster},
		"its nodes are "+strings.Join(names, ", "),
	)}
}
