package patroni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/kit/duration"
	"tidal/node/kit/sleep"
	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/profile/systems"
)

// This file holds the clients of the poolers during a switchover. DESIGN.md has the reasons for its steps.

const (
	// holdAttempts is small, because each attempt may make all clients wait.
	holdAttempts     = 3
	holdAttemptPause = 10 * time.Second

	// transactionPatience limits the wait for a moment without a long transaction. No client is held meanwhile.
	transactionPatience = 5 * time.Second
	transactionInterval = 100 * time.Millisecond
)

const longTransactionHint = "tidal never ends a transaction, so wait for its end or end it with pg_terminate_backend, " +
	"and run `tidal roll resume`. " +
	"If transactions are often that long, raise the value " + valueHoldDrainLimit

// heldSwitchover is one attempt at a switchover with a hold.
type heldSwitchover struct {
	*cluster

	planned switchover
	terms   machine.HoldTerms
	// hasGuards is set while guards may be running.
	hasGuards bool
	// isHolding is set once the journal says that they may have paused the poolers.
	isHolding bool
	// mayHaveSwitched is set once Patroni has got the request, and has not refused it.
	mayHaveSwitched bool
	// awaitedEnd is set once the poolers have been asked for the end of the hold. It waits for their answers.
	awaitedEnd func() []poolerAnswer

	times switchoverTimes
}

// handOverWithHold is HandOver for a recipe with poolers.
func (c *cluster) handOverWithHold(ctx context.Context, request system.HandoverRequest) error {
	id := request.Leader
	for attempt := 1; ; attempt++ {
		planned, isNeeded, err := c.planSwitchover(ctx, request)
		if !isNeeded {
			return err
		}

		held := &heldSwitchover{cluster: c, planned: planned}
		err = held.run(ctx)
		if _, isFinal := errors.AsType[*system.GivenUpError](err); err == nil || isFinal {
			return err
		}

		if attempt < holdAttempts {
			c.recipe.Watcher().Say(id, fmt.Sprintf("its switchover is tried again in %s: %v", holdAttemptPause, err))
		}
		if attempt == holdAttempts || !sleep.For(ctx, holdAttemptPause) {
			givenUp := &system.GivenUpError{Reason: fmt.Sprintf("tidal has given up the switchover of %s after %d attempts: %v", id, attempt, err)}
			if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal {
				givenUp.Hint = refusal.Hint
			}
			return givenUp
		}
	}
}

func (h *heldSwitchover) run(ctx context.Context) error {
	leader := h.planned.leader

	var err error
	if h.terms, err = h.holdTerms(ctx, leader.server); err != nil {
		return err
	}
	if _, err = h.judgePoolers(ctx, h.terms); err != nil {
		return err
	}
	h.writeCheckpoint(ctx)

	err = h.recipe.HandOver(ctx, h.heldHandover())

	return gravestFailure(h.endHold(ctx, system.Pooler.AwaitEnd), err)
}

// writeCheckpoint shortens the leader's shutdown, and so the hold. The switchover also works without it.
func (h *heldSwitchover) writeCheckpoint(ctx context.Context) {
	if err := h.queries.checkpoint(ctx, h.planned.leader.server); err != nil {
		h.say("warning: the hold may last longer, because no checkpoint has preceded it: %v", withRight(err, "the role pg_checkpoint"))
	}
}

func (h *heldSwitchover) holdAndSwitch(ctx context.Context) error {
	for _, step := range []func(context.Context) error{h.prepareGuards, h.awaitShortTransactions, h.confirmRules, h.beginHold} {
		if err := step(ctx); err != nil {
			return cmp.Or(h.endHold(ctx, system.Pooler.Cancel), err)
		}
	}

	h.times.requested = time.Now()
	err := h.requestSwitchover(ctx, h.planned)
	if err == nil {
		h.times.promoted = time.Now()
	}

	// After any other failure, the switchover may be under way, so the guards decide when to resume.
	answer, isAnswer := errors.AsType[*system.StatusError](err)
	if isAnswer && answer.Code < http.StatusInternalServerError {
		return cmp.Or(h.endHold(ctx, system.Pooler.Cancel), err)
	}
	h.mayHaveSwitched = true
	return err
}

// prepareGuards does all that can be done before any client waits.
func (h *heldSwitchover) prepareGuards(ctx context.Context) error {
	h.hasGuards = true
	answers := h.askPoolers(func(pooler system.Pooler) ([]machine.PoolerProcess, error) { return pooler.Prepare(ctx, h.terms) })

	for _, answer := range answers {
		if answer.err != nil {
			return fmt.Errorf("the guards of the pooler %s have not started: %w", answer.address, answer.err)
		}
		for i := range answer.processes {
			if process := &answer.processes[i]; process.Hold != machine.HoldIsReady {
				return fmt.Errorf("the guards of the pooler %s are not ready: %s", answer.address, describeGuard(process))
			}
		}
	}
	return nil
}

func describeGuard(process *machine.PoolerProcess) string {
	return cmp.Or(process.Failure, fmt.Sprintf("the state of the hold is %q", process.Hold))
}

func (h *heldSwitchover) confirmRules(ctx context.Context) error {
	return h.confirmSwitchover(ctx, h.planned)
}

// oldestTransactionQuery describes the oldest transaction of a client, if it has run for a number of seconds. It leaves
// out the statement, which may have secrets. Only a user with pg_read_all_stats sees those of other users.
const oldestTransactionQuery = `select to_json(coalesce((
	select format('process %%s of user %%s in database %%s%%s, which has run for %%s s', pid, usename, datname,
		' (' || nullif(application_name, '') || ')', round(extract(epoch from now() - xact_start)))
	from pg_stat_activity
	where backend_type = 'client backend' and pid <> pg_backend_pid() and extract(epoch from now() - xact_start) > %f
	order by xact_start limit 1), ''))`

// longTransaction describes a transaction that is too old for a hold to begin. The text is empty if there is none.
func (c *cluster) longTransaction(ctx context.Context, server databaseServer, terms machine.HoldTerms) system.Reading[string] {
	return selectValue[string](ctx, c.queries, server, fmt.Sprintf(oldestTransactionQuery, (terms.DrainLimit/2).Seconds()))
}

// awaitShortTransactions spares the clients a hold that would have to be given up. It also covers the transactions that
// bypass the poolers, which the switchover would end.
func (h *heldSwitchover) awaitShortTransactions(ctx context.Context) error {
	for began := time.Now(); ; {
		oldest := h.longTransaction(ctx, h.planned.leader.server, h.terms)
		if oldest.Err != nil || oldest.Value == "" {
			return oldest.Err
		}
		if time.Since(began) > transactionPatience || !sleep.For(ctx, transactionInterval) {
			return system.Refuse("a transaction is too long for the hold: "+oldest.Value, longTransactionHint)
		}
	}
}

// beginHold succeeds if all poolers hold their clients, and most of the limit remains for the switchover.
func (h *heldSwitchover) beginHold(ctx context.Context) error {
	if err := h.recipe.Watcher().RecordHold(ctx, h.planned.leader.id, true); err != nil {
		return err
	}
	h.isHolding = true

	timeToPause := h.terms.Limit / 2
	ctx, cancel := context.WithTimeout(ctx, timeToPause)
	defer cancel()
	answers := h.askPoolers(func(pooler system.Pooler) ([]machine.PoolerProcess, error) { return pooler.Hold(ctx, h.terms) })
	h.times.holding = answers

	for _, answer := range answers {
		if answer.err != nil {
			return fmt.Errorf("the pooler %s has not confirmed the hold within %s: %w", answer.address, timeToPause, answer.err)
		}
		for i := range answer.processes {
			if err := h.checkHolds(answer, &answer.processes[i]); err != nil {
				return err
			}
		}
	}
	return nil
}

func (h *heldSwitchover) checkHolds(answer poolerAnswer, process *machine.PoolerProcess) error {
	switch process.Hold { //nolint:exhaustive // The other states mean the same here.
	case machine.HoldIsOn:
		return nil
	case machine.HoldFailed:
		return fmt.Errorf("somebody else has just paused the pooler %s", answer.address)
	case machine.HoldFoundBusy:
		reason := fmt.Sprintf("a transaction through the pooler %s has not ended within %s", answer.address, h.terms.DrainLimit)
		return system.Refuse(reason+describeBusyServer(process.Servers), longTransactionHint)
	}
	return fmt.Errorf("the guard of the pooler %s does not hold its clients: %s", answer.address, describeGuard(process))
}

// describeBusyServer names a connection that a pooler could not close, after a colon. It returns "" if there is none.
func describeBusyServer(servers []machine.Row) string {
	at := slices.IndexFunc(servers, func(server machine.Row) bool { return server["state"] == "active" })
	if at < 0 {
		return ""
	}
	return ": " + describeServer(servers[at])
}

// endOfHold is one of the methods AwaitEnd and Cancel of a pooler.
type endOfHold func(system.Pooler, context.Context, machine.HoldTerms) ([]machine.PoolerProcess, error)

// askForEnd sets awaitedEnd, and returns at once.
func (h *heldSwitchover) askForEnd(ctx context.Context, end endOfHold) {
	terms := h.terms
	h.awaitedEnd = sync.OnceValue(func() []poolerAnswer {
		return h.askPoolers(func(pooler system.Pooler) ([]machine.PoolerProcess, error) { return end(pooler, ctx, terms) })
	})
	go h.awaitedEnd()
}

// endHold waits until the poolers serve again, and tells the operator how long their clients were held.
func (h *heldSwitchover) endHold(ctx context.Context, end endOfHold) error {
	if !h.hasGuards {
		return nil
	}
	h.hasGuards = false

	// Even a handover that has run out of time must leave no pooler paused.
	ctx = context.WithoutCancel(ctx)
	if h.awaitedEnd == nil {
		h.askForEnd(ctx, end)
	}
	answers := h.awaitedEnd()
	h.awaitedEnd = nil

	// Guards that have had no order to pause end by themselves, even if this request has not reached them.
	if !h.isHolding {
		return nil
	}

	haveAllResumed := true
	for _, answer := range answers {
		haveAllResumed = h.reportEnd(answer) && haveAllResumed
	}

	h.reportHolds(answers)

	var troubles []string
	if !haveAllResumed {
		for _, paused := range h.PausedPoolers(ctx) {
			troubles = append(troubles, paused.Text)
		}
	}
	if len(troubles) > 0 {
		return &system.GivenUpError{Reason: strings.Join(troubles, "; ")}
	}

	if err := h.recipe.Watcher().RecordHold(ctx, h.planned.leader.id, false); err != nil {
		return err
	}
	if !h.mayHaveSwitched {
		return nil
	}
	return cmp.Or(checkPoolsHaveFollowed(answers), h.checkClientsWereSpared(answers))
}

const failedHoldHint = "look at your applications' errors. The poolers serve again, so `tidal roll resume` goes on"

// checkClientsWereSpared pauses the roll after a hold that has let queries through to no primary. The canary on the route
// takes only samples, so it may have missed those.
func (h *heldSwitchover) checkClientsWereSpared(answers []poolerAnswer) error {
	for _, answer := range answers {
		for i := range answer.processes {
			if lapse := h.describeLapse(&answer.processes[i]); lapse != "" {
				reason := fmt.Sprintf("queries may have failed, because the pooler %s %s", answer.address, lapse)
				return &system.GivenUpError{Reason: reason, Hint: failedHoldHint}
			}
		}
	}
	return nil
}

// describeLapse continues the sentence "The pooler". It returns "" for a process whose hold has worked.
func (h *heldSwitchover) describeLapse(process *machine.PoolerProcess) string {
	switch {
	case process.Hold == machine.HoldIsOverdue || process.Hold == machine.HoldHasReconnected:
		return fmt.Sprintf("has resumed at the limit of %s, before its target was a new primary. "+
			"Its guard renews the pooler's connections once the target is one", h.terms.Limit)
	case process.Hold == machine.HoldWasLifted || process.Hold == "": // No guard knows a process that has started since.
		return "was resumed or restarted during the hold"
	case process.Pool == machine.PoolWasRenewed:
		return "has connected to another server than the new primary. Its guard has replaced those connections"
	}
	return ""
}

const strayPoolHint = "make sure that the pooler's target leads to the new primary from the pooler's machine. " +
	"Its guard sends RECONNECT as needed for five minutes, and later you must do so. Then run `tidal roll resume`"

// checkPoolsHaveFollowed requires that each pooler which has resumed for the new primary is connected only to that.
func checkPoolsHaveFollowed(answers []poolerAnswer) error {
	for _, answer := range answers {
		reason := fmt.Sprintf("it is unknown whether the connections of the pooler %s lead to the new primary", answer.address)
		if answer.err != nil {
			return &system.GivenUpError{Reason: fmt.Sprintf("%s: %v", reason, answer.err), Hint: strayPoolHint}
		}

		for i := range answer.processes {
			process := &answer.processes[i]
			wasMeantToFollow := process.Hold == machine.HoldWasRouted || process.Hold == machine.HoldWasLifted
			if !wasMeantToFollow || process.Pool == machine.PoolHasFollowed || process.Pool == machine.PoolWasRenewed {
				continue
			}

			if process.Pool == machine.PoolIsAstray {
				reason = fmt.Sprintf("the pooler %s still connects to another server than the new primary, so writes fail", answer.address)
			}
			return &system.GivenUpError{Reason: reason, Hint: strayPoolHint}
		}
	}
	return nil
}

// reportEnd tells the operator how the hold of one pooler has ended, and reports whether that pooler has resumed.
func (h *heldSwitchover) reportEnd(answer poolerAnswer) bool {
	var longest time.Duration
	isConfirmed := answer.err == nil
	for i := range answer.processes {
		process := &answer.processes[i]
		longest = max(longest, process.Times.HeldFor())

		if process.WasSignalled {
			h.say("warning: the console of the pooler %s has not taken RESUME, so its guard has sent the signal SIGUSR2", answer.address)
			isConfirmed = false
		}

		switch process.Hold {
		case machine.HoldWasRouted, machine.HoldWasCancelled, machine.HoldFoundBusy, machine.HoldWasUnanswered:
		case machine.HoldIsOverdue, machine.HoldHasReconnected:
		default: // In the other states, the pooler may be paused.
			return false
		}
	}

	if longest > 0 {
		h.say("the pooler %s has held its clients for %.1f s", answer.address, longest.Seconds())
	}
	return isConfirmed
}

func (h *heldSwitchover) say(format string, arguments ...any) {
	h.recipe.Watcher().Say(h.planned.leader.id, fmt.Sprintf(format, arguments...))
}

const (
	valueHoldLimit      = "hold_limit"
	valueHoldDrainLimit = "hold_drain_limit"

	// longestHold stays below the minute for which the canary waits on the applications' route.
	longestHold = 50 * time.Second
)

// holdSettings are the values of a recipe that concern the hold.
type holdSettings struct{ limit, drainLimit time.Duration }

func readHoldSettings(values map[string]string) (holdSettings, error) {
	var settings holdSettings
	var err error

	settings.limit, err = duration.Parse(values[valueHoldLimit])
	if err != nil || settings.limit <= 0 || settings.limit > longestHold {
		return settings, fmt.Errorf("%s is %q: want a duration of up to %s, such as 20s", valueHoldLimit, values[valueHoldLimit], longestHold)
	}

	settings.drainLimit, err = duration.Parse(values[valueHoldDrainLimit])
	if err != nil || settings.drainLimit < 100*time.Millisecond || settings.drainLimit >= settings.limit/2 {
		return settings, fmt.Errorf("%s is %q: want at least 100ms, and less than half of %s, because the switchover needs the rest",
			valueHoldDrainLimit, values[valueHoldDrainLimit], valueHoldLimit)
	}

	if strings.ContainsAny(values[valueClientDatabase], "\"|\t\n") {
		return settings, fmt.Errorf("%s is %q: want a name without quotes, bars and tabs", valueClientDatabase, values[valueClientDatabase])
	}
	return settings, nil
}

// holdTerms returns the terms for a hold during which the server of a leader steps down.
func (c *cluster) holdTerms(ctx context.Context, leader databaseServer) (machine.HoldTerms, error) {
	startTime := selectValue[string](ctx, c.queries, leader, "select to_json("+machine.StartTimeExpression+")")
	if startTime.Err != nil {
		return machine.HoldTerms{}, system.Unknownf("the leader's PostgreSQL does not answer: %v", startTime.Err)
	}

	settings, _ := readHoldSettings(c.recipe.Nodes[0].Values) // checkValues has accepted them.
	login := c.applicationServer()
	return machine.HoldTerms{
		Database:      login.database,
		User:          login.user,
		FormerPrimary: startTime.Value,
		DrainLimit:    settings.drainLimit,
		Limit:         settings.limit,
	}, nil
}

// poolerAnswer is the result of one request to a pooler.
type poolerAnswer struct {
	address   systems.Address
	processes []machine.PoolerProcess
	err       error
	received  time.Time
}

// askPoolers sends a request to all poolers at once.
func (c *cluster) askPoolers(request func(system.Pooler) ([]machine.PoolerProcess, error)) []poolerAnswer {
	password := c.client.applicationPassword(c.applicationServer())

	answers := make([]poolerAnswer, len(c.recipe.Poolers))
	var asking sync.WaitGroup
	for i, address := range c.recipe.Poolers {
		asking.Go(func() {
			answers[i].address = address
			answers[i].processes, answers[i].err = request(c.recipe.PoolerAt(address, password))
			answers[i].received = time.Now()
		})
	}
	asking.Wait()
	return answers
}
