package roll

import (
	"context"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/roll"
)

// cluster is the target of a roll: a tidalCluster or a genericCluster. The commands
// treat both alike.
type cluster interface {
	roll.Cluster
	planner
	executor
}

// planner covers the steps before a roll takes the lock.
type planner interface {
	// fitOptions adapts the options to the cluster, and refuses those that it does not support.
	fitOptions(c *cli.Context, o roll.Options) (roll.Options, error)
	// plan makes a plan for a view. b is the binary to upload, or nil.
	plan(ctx context.Context, v *roll.View, o roll.Options, b *roll.Binary) (*roll.Plan, error)
	// stage uploads and checks the binary that a plan needs.
	stage(ctx context.Context, p *roll.Plan, b *roll.Binary) error
	// binaries returns the access to the nodes' binaries, or a usage error if there is none.
	binaries(c *cli.Context) (*roll.Tidal, error)
	// checkResume refuses the plan of another cluster.
	checkResume(id uint64, p *roll.Plan) error
}

// executor covers the run of a roll and its end.
type executor interface {
	// prepare sets the driver and the other fields of a runner that depend on the cluster. tell
	// prints a message for the operator.
	prepare(r *roll.Runner, tell func(string))
	// nextStep returns advice for the operator after a finished roll, or "".
	nextStep(ctx context.Context, p *roll.Plan) string
	// checkAborted fails if an aborted roll has left a node down or on trial, and nothing else
	// would show it.
	checkAborted(ctx context.Context, r *api.Roll) error
	printReport(r *roll.Report) error
	claims() claimRules
}

// claimRules describes what happens to a node that a roll leaves drained, and holds the messages
// about that.
type claimRules struct {
	expire        bool
	undrainFailed string // a format that takes the node and the error
	afterUnlock   string
}

// openCluster opens the journal and the cluster of a target, by its kind.
func (a *app) openCluster(t shell.Target, format string) (*session, error) {
	if t.Kind == roll.KindGeneric {
		return a.openGeneric(t, format)
	}
	cl, err := t.ConnectWith(client.Options{Slow: a.NoteSlow})
	if err != nil {
		return nil, err
	}
	return a.newSession(t, format, cl, tidalCluster{&roll.Tidal{Client: cl}, a}), nil
}

func (a *app) newSession(t shell.Target, format string, journal rollJournal, c cluster) *session {
	return &session{
		app:      a,
		format:   format,
		title:    t.String(),
		operator: t.Operator(),
		target:   t,
		journal:  journal,
		cluster:  c,
	}
}
