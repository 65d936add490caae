package patroni

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// This file returns the leadership from a successor that does not serve. DESIGN.md says why that loses no write.

// unheldHandoverLimit allows for a balancer's health checks, and for the 15 s for which PgBouncer gives up on a server after
// one failed login. A hold spares the pooler that failure.
const unheldHandoverLimit = 30 * time.Second

const (
	// orderPatience is the time beyond loop_wait in which a member must have begun a switchover.
	orderPatience = 3 * time.Second
	// suspensionMargin allows for the look at the members, and for the withdrawal of an order.
	suspensionMargin = time.Minute
)

// handoverOf returns the steps of a switchover without a hold.
func (c *cluster) handoverOf(planned switchover) system.Handover {
	return system.Handover{
		Former:    planned.leader.id,
		Successor: planned.successor.id,
		Limit:     unheldHandoverLimit,
		Move: func(ctx context.Context) error {
			if err := c.confirmSwitchover(ctx, planned); err != nil {
				return err
			}
			return c.requestSwitchover(ctx, planned)
		},
		CheckReturn: func(ctx context.Context) error { return c.observe(ctx, nil).checkReturn(planned) },
		MoveBack:    func(ctx context.Context) error { return c.switchBack(ctx, planned) },
		Diagnose:    func(ctx context.Context) string { return c.diagnosePromotion(ctx, planned.successor) },
	}
}

// heldHandover returns the steps of a switchover with a hold. The guards go on holding while their target is no working
// primary, and resume for the former leader as for any other, because its PostgreSQL has started again.
func (h *heldSwitchover) heldHandover() system.Handover {
	handover := h.handoverOf(h.planned)
	handover.Limit = max(system.UsualHandoverLimit, h.terms.Limit/2)
	handover.Move = h.holdAndSwitch
	// The wait for the end of the hold also replaces guards that were killed, so it must not wait for the route.
	handover.BesideWait = func(ctx context.Context) { h.askForEnd(ctx, system.Pooler.AwaitEnd) }
	handover.CheckReturn = func(ctx context.Context) error {
		if err := h.excludeFaultOfPoolers(ctx); err != nil {
			return err
		}
		return h.observe(ctx, nil).checkReturn(h.planned)
	}
	handover.MoveBack = func(ctx context.Context) error {
		// A hold that includes a return says nothing about the parts of a switchover.
		h.times.promoted = time.Time{}

		if err := h.holdAgain(ctx); err != nil {
			h.say("warning: the poolers do not hold their clients during the return: %v", err)
		}
		return h.switchBack(ctx, h.planned)
	}
	return handover
}

// excludeFaultOfPoolers keeps a promoted successor from being blamed for its poolers. It fails if tidal cannot ask one,
// because then perhaps only tidal's own way there is broken.
func (h *heldSwitchover) excludeFaultOfPoolers(ctx context.Context) error {
	status := h.readStatus(ctx, h.planned.successor.url)
	if !status.Value.isPrimary() {
		return nil
	}

	paused := h.PausedPoolers(ctx)
	if slices.ContainsFunc(paused, func(pooler system.PausedPooler) bool { return !pooler.IsGuarded }) {
		return errors.New("a pooler does not answer or stays paused, which a return would not mend")
	}

	hasOwnLimit := h.recipe.Node(h.planned.leader.id).Values[system.ValueHandoverLimit] != ""
	if hasOwnLimit {
		return nil
	}

	// A route that is only slow costs no query while the hold lasts, and the way back would be just as slow. A pooler that
	// does not hold may have failed a login, and so gets the time of a switchover without a hold.
	allHold := len(paused) == len(h.recipe.Poolers)
	switch {
	case !allHold:
		sleep.For(ctx, time.Until(h.times.promoted.Add(unheldHandoverLimit)))
	case selectValue[bool](ctx, h.queries, h.planned.successor.server, takesWritesQuery).Value:
		sleep.For(ctx, time.Until(h.times.requested.Add(h.terms.Limit)))
	}
	return nil
}

const takesWritesQuery = `select to_json(not current_setting('transaction_read_only')::boolean)`

// holdAgain begins another hold if the poolers have resumed for a successor that was promoted.
func (h *heldSwitchover) holdAgain(ctx context.Context) error {
	successor := h.planned.successor
	status := h.readStatus(ctx, successor.url)
	if !status.Value.isPrimary() || len(h.PausedPoolers(ctx)) > 0 {
		return nil
	}

	terms, err := h.holdTerms(ctx, successor.server)
	if err != nil {
		return err
	}

	// The roll pauses for the successor in any case, so the end of the first hold is only awaited.
	h.awaitedEnd()
	h.awaitedEnd = nil
	h.terms = terms

	if err = h.prepareGuards(ctx); err == nil {
		err = h.beginHold(ctx)
	}
	if err != nil {
		return cmp.Or(h.endHold(ctx, system.Pooler.Cancel), err)
	}
	return nil
}

// gravestFailure chooses between the failure of a hold's end and that of its switchover. A pooler that may have stayed
// paused matters more than a switchover that can be repeated, but a successor that has failed explains both.
func gravestFailure(ofHold, ofSwitchover error) error {
	if givenUp, isGivenUp := errors.AsType[*system.GivenUpError](ofSwitchover); isGivenUp && givenUp.FailedSuccessor != "" {
		return system.JoinFailures(ofSwitchover, ofHold)
	}
	return cmp.Or(ofHold, ofSwitchover)
}

// checkReturn fails unless a switchover from the successor back to the former leader would keep every write. Its error
// continues the word "because".
func (s *snapshot) checkReturn(undone switchover) error {
	// Only the two nodes have a say. Patroni's lock keeps any third one from leading beside them.
	q := &system.Question{}
	for _, n := range s.nodes {
		if n.id != undone.leader.id && n.id != undone.successor.id {
			q.Excused = append(q.Excused, n.id)
		}
	}
	for _, rule := range []func(*system.Question) error{s.checkAnswers, s.checkIdentities, s.checkPatroniIsInCharge} {
		if err := rule(q); err != nil {
			return err
		}
	}

	leader, former := s.leader(), s.nodeWithID(undone.leader.id)
	switch {
	case leader == nil:
		return errors.New("no member leads, so Patroni holds an election")
	case leader.entry.Name != undone.successor.entry.Name:
		return fmt.Errorf("Patroni has made %s the leader meanwhile", leader.name()) //nolint:staticcheck // a name
	case !leader.isRunning():
		return fmt.Errorf("%s cannot say which writes it has acknowledged", leader.name())
	case s.config.Err != nil:
		return fmt.Errorf("%s does not show its settings: %w", leader.name(), s.config.Err)
	case former.entry == nil || !former.isRunning():
		return errors.New("its PostgreSQL does not run")
	case leader.status.Value.actsAsLeader():
		return s.checkCanTakeOver(former)
	case s.config.Value.isSynchronous() && !former.entry.isSynchronous():
		return errors.New("in synchronous mode, Patroni promotes only a synchronous standby, and a leader that is not promoted has none")
	}

	// A successor that was never promoted has written nothing, and may have no slot from which the former leader could stream.
	ofLeader := leader.status.Value.Log
	if former.status.Value.position() < max(ofLeader.Received, ofLeader.Replayed) {
		return fmt.Errorf("it lacks a part of the log that %s has", leader.name())
	}
	return nil
}

// switchBack looks at the members once more, because hooks and poolers have taken their time since the last look.
func (c *cluster) switchBack(ctx context.Context, undone switchover) error {
	s := c.observe(ctx, nil)
	if err := s.checkReturn(undone); err != nil {
		return err
	}

	back := switchover{leader: s.leader(), successor: s.nodeWithID(undone.leader.id)}
	if back.leader.status.Value.actsAsLeader() {
		return c.requestSwitchover(ctx, back)
	}

	loopWait := time.Duration(s.config.Value.LoopWait.number(defaultLoopWait)) * time.Second
	return c.switchBackBeforePromotion(ctx, back, loopWait+orderPatience)
}

// startupProcessQuery returns the id of the process that replays the log, or 0.
const startupProcessQuery = `select to_json(coalesce((select pid from pg_stat_activity where backend_type = 'startup'), 0))`

// switchBackBeforePromotion takes the leadership from a node that is not promoted, and from which nobody may be streaming. Its
// promotion could end at any moment, and a write that it then took would be lost. So the promotion is suspended first.
func (c *cluster) switchBackBeforePromotion(ctx context.Context, back switchover, patience time.Duration) error {
	name := back.leader.name()
	leadersMachine := c.recipe.Machine(back.leader.id)

	startupPID := selectValue[int](ctx, c.queries, back.leader.server, startupProcessQuery)
	err := startupPID.Err
	if err == nil {
		err = leadersMachine.SuspendPromotion(ctx, startupPID.Value, patience+suspensionMargin)
	}
	if err != nil {
		return fmt.Errorf("a write could be lost, because tidal cannot suspend the promotion of %s: %w", name, err)
	}

	// Only a look after the suspension proves that the node has acknowledged nothing.
	s := c.observe(ctx, nil)
	err = s.checkReturn(switchover{leader: back.successor, successor: back.leader})
	if err == nil && s.leader().status.Value.actsAsLeader() {
		err = fmt.Errorf("the promotion of %s has ended meanwhile", name)
	}

	cleaningUp := context.WithoutCancel(ctx)
	if err == nil {
		if err = c.requestPromptSwitchover(ctx, back, patience); err == nil {
			return nil
		}

		// Patroni would otherwise carry the order out whenever the promotion ends, when the former leader may lack new writes.
		if withdrawErr := c.withdrawSwitchover(cleaningUp, back); withdrawErr != nil {
			return fmt.Errorf("%w; Patroni may still carry the switchover out, because tidal could not withdraw it: %w", err, withdrawErr)
		}
	}

	_ = leadersMachine.ContinuePromotion(cleaningUp, startupPID.Value) // The suspension also ends by itself.
	return err
}

// requestPromptSwitchover fails if the leader has not begun its shutdown within patience.
func (c *cluster) requestPromptSwitchover(ctx context.Context, back switchover, patience time.Duration) error {
	requesting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	answer := make(chan error, 1)
	go func() { answer <- c.requestSwitchover(requesting, back) }()

	for began := time.Now(); ; {
		select {
		case err := <-answer:
			return cmp.Or(context.Cause(requesting), err)
		case <-time.After(promotionInterval):
		}

		switch status := c.readStatus(requesting, back.leader.url); {
		case status.Err == nil && !status.Value.isRunning():
			return <-answer
		case time.Since(began) > patience:
			cancel(fmt.Errorf("the Patroni of %s does not begin it, perhaps because its script pre_promote still runs", back.leader.name()))
		}
	}
}

// withdrawSwitchover removes an order that Patroni has not begun. Its API deletes only a scheduled switchover, which
// replaces any other.
func (c *cluster) withdrawSwitchover(ctx context.Context, ordered switchover) error {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	const farAhead = 365 * 24 * time.Hour
	replacement := switchoverRequest{
		Leader:      ordered.leader.entry.Name,
		Candidate:   ordered.successor.entry.Name,
		ScheduledAt: time.Now().Add(farAhead).UTC().Format(time.RFC3339),
	}
	if err := c.client.postSwitchover(ctx, ordered.leader.url, replacement); err != nil {
		return err
	}
	return c.client.sendOrder(ctx, http.MethodDelete, ordered.leader.url+"/switchover", nil)
}

// restoreCommandRunsQuery tells whether recovery waits for restore_command, which PostgreSQL shows since version 15.
const restoreCommandRunsQuery = `select to_json(exists (select from pg_stat_activity where wait_event = 'RestoreCommand'))`

func (c *cluster) diagnosePromotion(ctx context.Context, successor *node) string {
	if selectValue[bool](ctx, c.queries, successor.server, restoreCommandRunsQuery).Value {
		return "its promotion waits for its restore_command"
	}
	return ""
}
