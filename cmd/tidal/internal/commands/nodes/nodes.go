package nodes

import (
	"cmp"
	"fmt"
	"strconv"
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
	"tidal/roll/await"
	"tidal/roll/contexts"
	"tidal/roll/drain"
	"tidal/roll/impact"
	"tidal/roll/monitor"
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
	nodes := monitor.Nodes(overview)
	if o.Format == console.FormatJSON {
		return a.WriteJSON(map[string][]monitor.Node{"nodes": nodes})
	}
	rows := make([][]string, 0, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		row := listing.NodeRow(n) // node, state, tables, meta, address, zone, version, incarnation
		rows = append(rows, []string{row[0], row[1], phrase.OrDash(n.Phase), row[2], row[3], claimText(n.Claim), row[4], row[6], row[7], phrase.OrDash(n.Why)})
	}
	headings := []string{"NODE", "STATE", "PHASE", "TABLES", "META", "CLAIM", "ADDRESS", "VERSION", "INCARNATION", "REASON"}
	return a.WriteTable(headings, rows, "INCARNATION", "PHASE", "ADDRESS", "VERSION", "META", "CLAIM")
}

func claimText(c *api.Claim) string {
	if c == nil {
		return "-"
	}
	return fmt.Sprintf("%s, %s left", c.By, c.EndsIn)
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
	d := &drain.Drain{Client: cl, Notes: a, Node: node, Order: o}
	if err = a.startDrain(c, d, ttl); err != nil {
		if kept := d.Release(c.Context); kept != nil {
			a.Notef("warning: %v", kept)
		}
		return fmt.Errorf("drain node %s: %w", node, err)
	}
	if d.Report.Owned == 0 {
		a.Notef("node %s owns nothing", node)
	}
	if c.Bool("hold") {
		return d.Hold(c.Context, ttl, c.Bool("safe"))
	}
	return a.printReport(console.Format(c), d.Report)
}

// safeTimeout is the default of --timeout with --safe. It is long, because the other machines may reboot first.
const safeTimeout = time.Hour

// startDrain takes the claim, and waits as the flags ask.
func (a *app) startDrain(c *cli.Context, d *drain.Drain, ttl time.Duration) error {
	timeout := console.Timeout(c)
	if c.Bool("safe") {
		if !c.IsSet("timeout") {
			timeout = safeTimeout
		}
		return d.AwaitSafe(c.Context, timeout)
	}

	if err := a.checkQuorums(c, d); err != nil {
		return err
	}
	if err := d.Claim(c.Context); err != nil {
		return drain.ClaimError(err)
	}
	a.Notef("node %s hands over its %s; its drain is claimed by %s", d.Node, plural.Count(d.Report.Owned, "table"), claimText(d.Report.Claim))
	if !console.Waits(c) && !c.Bool("hold") {
		return nil
	}
	return d.AwaitEmpty(c.Context, timeout, ttl)
}

// checkQuorums refuses the drain of a node that a quorum needs, because a stop usually follows a drain.
func (a *app) checkQuorums(c *cli.Context, d *drain.Drain) error {
	if c.Bool("allow-unavailable") {
		impact.WarnOfStop(c.Context, a, d.Client, d.Node)
		return nil
	}

	err := impact.CheckStop(c.Context, a, d.Client, d.Node)
	if fault.CodeOf(err) == fault.Refused {
		return fault.WithHint(err, "--safe waits until the node may stop; --allow-unavailable drains it now, and its stop then makes requests fail")
	}
	return err
}

func (a *app) nodeUndrain(c *cli.Context) error {
	node, cl, err := a.openNode(c)
	if err != nil {
		return err
	}
	defer cl.Close()
	r, err := cl.UndrainNode(c.Context, node, api.NodeOrder{By: contexts.Claimant()})
	if err != nil {
		return fmt.Errorf("undrain node %s: %w", node, drain.ClaimError(err))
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
		return fmt.Errorf("restart node %s: %w", node, drain.ClaimError(err))
	}
	a.Notef("node %s restarts in place; its boot id was %s", node, r.Incarnation)
	if !console.Waits(c) && !needed {
		return a.printReport(console.Format(c), r)
	}
	if err = await.Restart(c.Context, cl, r, console.Timeout(c)); err != nil {
		return err
	}
	if r, err = await.NodeReport(c.Context, cl, node); err != nil {
		return fmt.Errorf("node %s has restarted: %w", node, err)
	}
	a.Notef("node %s is ready, with the boot id %s", node, r.Incarnation)
	return a.printReport(console.Format(c), r)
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
