package roll

import (
	"context"

	"tidal/roll/remote"
)

// The parts get these methods of the Runner as functions.
type (
	awaitFunc  func(ctx context.Context, w waitOptions, f func(v *View) (done bool, status string, err error)) error
	recordFunc func(ctx context.Context, node string, s State, d nodeData, text string) error
)

// assemble creates the parts of a run from the Runner's exported fields, and gives them what earlier runs of the
// roll have recorded. It contacts no node.
func (r *Runner) assemble() error {
	records, err := loadNodeRecords(r.Plan, r.Roll.Nodes)
	if err != nil {
		return err
	}
	r.capabilities = r.System.Capabilities()
	records.sources = incarnationSources{sourceOf: r.capabilities.IncarnationSource, plan: r.Plan}
	r.records = records
	r.earlier = earlierOf(&r.Roll)
	r.mu.commandErrors = map[string]*remote.CommandError{}

	r.counter.cluster = r.System
	r.counter.nodes = r.Plan.Expected()
	r.counter.emit = r.emit

	r.writer = &journalWriter{
		journal: r.Journal,
		plan:    r.Plan,
		hold:    r.identity(),
		records: records,
		counter: &r.counter,
		earlier: &r.earlier,
	}

	r.claims = &drainClaims{
		cluster: r.System,
		plan:    r.Plan,
		hold:    r.identity(),
		records: records,
		emit:    r.emit,
		await:   r.await,
	}
	r.claims.adoptEarlierClaims()

	r.hook = &undoableHook{
		before:  r.Before,
		undo:    r.Undo,
		change:  r.Change,
		plan:    r.Plan,
		records: records,
		record:  r.record,
		emit:    r.emit,
	}
	r.hook.adoptEarlierHooks()

	r.handovers = &handovers{before: r.BeforeHandover, after: r.AfterHandover, records: records, save: r.writer.refresh, emit: r.emit}
	r.handovers.adoptEarlierRuns()
	r.writer.handovers = r.handovers
	if r.capabilities.WatchHandovers != nil {
		r.capabilities.WatchHandovers(r.handovers)
	}

	r.patcher = &patcher{
		driver:    patchingDriver(r.Driver),
		service:   r.Service,
		plan:      r.Plan,
		since:     earliestPatchTime(r.Roll.Began),
		emit:      r.emit,
		checkStop: r.checkStop,
	}

	r.canaryWatch = &canaryWatch{
		canary:        r.Canary,
		plan:          r.Plan,
		records:       records,
		earlierReport: r.earlier.report,
		saveRecord:    r.writer.refreshAnyNode,
		emit:          r.emit,
		checkStop:     r.checkStop,
		giveUp:        r.giveUp,
	}

	r.comparison = &comparison{cluster: r.System, driver: r.Driver, plan: r.Plan, records: records, emit: r.emit, await: r.await}
	r.writer.comparison = r.comparison
	r.writer.canaryWatch = r.canaryWatch

	acceptsLoss := r.AcceptLoss || (r.main != nil && r.main.AcceptLoss)
	r.comparison.adoptEarlierRuns(acceptsLoss)
	r.canaryWatch.adoptEarlierRuns(acceptsLoss)

	r.condition = &restartCondition{plan: r.Plan, runForNode: r.capabilities.RunForNode, outdated: r.Outdated, emit: r.emit}
	r.leadership = &leadership{cluster: r.System, plan: r.Plan, hold: r.identity(), takeOver: r.capabilities.TakeOver, emit: r.emit}
	r.neighbourWatch = &neighbourWatch{watched: r.Watched, rolled: r.Neighbours, plan: r.Plan, records: records, emit: r.emit}
	return nil
}
