package operate

import (
	"context"

	"tidal/node/api"
	"tidal/roll"
	"tidal/roll/store"
)

// cluster is the target of a roll: a storeCluster or a recipeCluster. The commands
// treat both alike.
type cluster interface {
	roll.System
	planner
	executor
	sharedLock
}

// sharedLock keeps out the rolls of operators who have another journal. A tidal cluster holds its journal itself, and needs
// no such lock.
type sharedLock interface {
	// CheckNoOtherRoll fails if such a roll goes on. tell prints a message for the operator.
	CheckNoOtherRoll(ctx context.Context, tell func(string)) error
	// HoldLock keeps the lock for a prepared runner until release is called.
	HoldLock(ctx context.Context, r *roll.Runner, tell func(string)) (release func())
}

// planner has the methods of a cluster that are needed before a roll takes the lock.
type planner interface {
	// fitOptions adapts the options to the cluster, and refuses those that it does not support.
	fitOptions(request Request, o roll.Options) (roll.Options, error)
	// plan makes a plan for a view. b is the binary to upload, or nil.
	plan(ctx context.Context, v *roll.View, o roll.Options, b *store.Binary) (*roll.Plan, error)
	// stage uploads and checks the binary that a plan needs.
	stage(ctx context.Context, p *roll.Plan, b *store.Binary) error
	// binaries returns the client that lists and uploads the nodes' binaries. For a generic cluster
	// it returns a usage error, which begins with the name of the command.
	binaries(command string) (*store.Cluster, error)
	// checkResume returns an error if the roll with the given id cannot be resumed here, for
	// example because its plan p belongs to another cluster.
	checkResume(id uint64, p *roll.Plan) error
	// checkBystanders looks for what a reboot of these nodes' machines would stop although it is no node of the cluster.
	checkBystanders(ctx context.Context, rebooted []roll.Node) []roll.Check
}

// executor has the methods of a cluster that are needed while a roll runs, and after it has ended.
type executor interface {
	// prepare sets the driver and the other fields of a runner that depend on the cluster. tell
	// prints a message for the operator.
	prepare(r *roll.Runner, tell func(string))
	// nextStep returns advice for the operator after a finished roll, or "".
	nextStep(ctx context.Context, p *roll.Plan) string
	// binaryFailure returns the reason why the end of the open roll r must not install the binary
	// that nodes run on trial, or "".
	binaryFailure(ctx context.Context, r *api.Roll) string
	// checkAborted returns an error if the aborted roll r has left a problem that the operator
	// would not see otherwise: a generic node that is down, or a tidal node that could not start
	// again.
	checkAborted(ctx context.Context, r *api.Roll) error
	claims() claimRules
}

// claimRules describes what happens to a node that a roll leaves drained, and holds the messages
// about that.
type claimRules struct {
	expire        bool
	undrainFailed string // a format that takes the node and the error
	afterUnlock   string
}
