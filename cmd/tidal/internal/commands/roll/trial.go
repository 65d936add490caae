package roll

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/await"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/unstable/duration"
	"tidal/node/unstable/trial"
	"tidal/roll"
)

// The default trial period is a multiple of --settle, so that a short --settle also shortens the
// trial.
const (
	trialInSettleTimes = 3
	maxDefaultTrial    = 30 * time.Second
)

func defaultTrial(settle time.Duration) time.Duration {
	return min(trialInSettleTimes*settle, maxDefaultTrial)
}

// upgradeFlags returns the flags that are meant for upgrades. A plan stores their values.
func upgradeFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{
			Name:        "trial",
			DefaultText: "30s, or three times a shorter --settle",
			Usage:       "`DURATION` for which an upgrade watches the first node before the second stops, and the last node before it ends",
		},
		&cli.BoolFlag{Name: "rollback-on-failure", Usage: "with --binary, go back to the old binary instead of pausing, and exit with 11"},
	}
}

// readUpgradeFlags stores the values of upgradeFlags in the options.
func readUpgradeFlags(c *cli.Context, o *roll.Options) error {
	sendsBinary := c.String("binary") != ""
	o.RollbackOnFailure = c.Bool("rollback-on-failure")
	if o.RollbackOnFailure && !sendsBinary {
		err := shell.Usagef("%s: --rollback-on-failure needs --binary, because tidal can only take back a binary that it has sent", c.Command.HelpName)
		return shell.WithHint(err, "without the flag a failure pauses the roll; to go back, run `tidal roll abort`, put the former release back, and roll again")
	}
	upgrades := sendsBinary || o.Version != ""
	if !c.IsSet("trial") {
		if upgrades {
			o.Trial = defaultTrial(o.Settle)
		}
		return nil
	}
	period, err := duration.Parse(c.String("trial"))
	if err != nil || period < 0 {
		return shell.WithHint(shell.Usagef("%s: --trial is %q", c.Command.HelpName, c.String("trial")), duration.Units)
	}
	// The flag applies even without an upgrade, because a restart command may install a new release.
	o.Trial = period
	return nil
}

// checkTrial returns the check "trial". It warns if the current release of a node in p cannot run a
// new binary on trial.
func checkTrial(p *roll.Plan, binaries map[string]api.Programs) roll.Check {
	var unable []string
	for _, id := range p.Rolled() {
		if known, answered := binaries[id]; answered && !known.Running.Trials {
			unable = append(unable, id)
		}
	}
	if len(unable) == 0 {
		return roll.Check{
			Name:   "trial",
			Level:  roll.OK,
			Detail: "each node keeps its old binary installed until the roll ends",
		}
	}
	slices.Sort(unable)
	return roll.Check{
		Name:  "trial",
		Level: roll.Warn,
		Detail: fmt.Sprintf("the release on node %s cannot run a trial, and installs the new binary at once: if that does not start, rename the file *.previous over it",
			strings.Join(unable, ", ")),
	}
}

// countTrialsAsOld changes the view for each node that runs the wanted binary only on trial, so
// that the view shows the node's installed binary instead. A plan would otherwise skip the node,
// and leave it on trial.
func countTrialsAsOld(v *roll.View, wanted string, binaries map[string]api.Programs) {
	for i := range v.Nodes {
		node := &v.Nodes[i]
		if installed := binaries[node.ID].Installed; node.Binary == wanted && installed != nil {
			node.Binary = installed.SHA256
		}
	}
}

// checkAborted waits, after an aborted upgrade, until the nodes have installed the binaries that
// they were running on trial. A node that is down is not an error here, because `tidal status`
// shows it.
func (t tidalCluster) checkAborted(ctx context.Context, r *api.Roll) error {
	if p, err := planOf(r); err != nil || p.Options.Binary == "" {
		return nil //nolint:nilerr // a plan that cannot be read must not prevent an abort
	}
	if err := await.NoTrial(ctx, t.Client); err != nil {
		return shell.WithHint(shell.WithCode(shell.ExitFailed, err), "the node keeps trying to install its binary, and its log shows the obstacle")
	}
	t.warnOfFailedTrials(ctx, r.ID)
	nodes, err := t.Client.Nodes(ctx)
	for _, record := range r.Nodes {
		silent := slices.ContainsFunc(nodes, func(n api.Node) bool { return n.Node == record.Node && n.Phase == "" })
		if silent && trial.Requested(record.Data) != (trial.Terms{}) {
			t.app.Notef("warning: node %s does not answer: if its process has ended during a trial, it starts with its old binary", record.Node)
		}
	}
	return err
}

// warnOfFailedTrials prints a warning for each node on which the binary of the aborted roll has
// failed its trial, if other nodes still run that binary. The failure may have gone unnoticed while
// the roll was paused, and the abort has now made those other nodes install the binary.
func (t tidalCluster) warnOfFailedTrials(ctx context.Context, id uint64) {
	view, err := t.View(ctx)
	if err != nil {
		t.app.Notef("warning: it is unknown whether the new binary has failed a trial: %v", err)
		return
	}
	answers, _ := t.Ask(ctx, view) // The caller warns of the nodes that do not answer.
	for _, node := range view.IDs() {
		failed := answers[node].FailedTrial
		if failed != nil && failed.Roll == id && anyNodeRuns(answers, failed.SHA256) {
			t.app.Notef("warning: the new binary has failed its trial on node %s (%s), and other nodes keep it: `tidal roll rollback` takes them back", node, failed.Why)
		}
	}
}
