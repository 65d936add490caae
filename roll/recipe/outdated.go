package recipe

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/kit/sleep"
	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/internal/system"
	"tidal/roll/plans"
	"tidal/roll/reports"
)

// KnowsOutdated reports whether the recipe has a probe "outdated", or its profile answers that question.
func (c *Cluster) KnowsOutdated() bool {
	return !c.Config.outdated.empty() || c.outdatedSource() != nil
}

func (c *Cluster) outdatedSource() system.OutdatedSource {
	if c.Config.profile == nil {
		return nil
	}
	changes, _ := c.builtIn().(system.OutdatedSource)
	return changes
}

// changeChecker is a system.OutdatedSource that can tell before any restart that a change is invalid.
type changeChecker interface {
	// CheckPendingChange returns a *system.RefusalError for an invalid change. Any other error means that the roll
	// cannot prove the change on that node.
	CheckPendingChange(ctx context.Context, node string) error
}

// checkPendingChange returns a check if a roll with the condition "outdated" cannot apply or prove its change.
func (c *Cluster) checkPendingChange(ctx context.Context, options plans.Options, nodes []clusterview.Node) []checks.Check {
	checker, canCheck := c.outdatedSource().(changeChecker)
	if !canCheck || options.If != plans.ConditionOutdated || !c.Config.outdated.empty() {
		return nil
	}

	var results []checks.Check
	for i := range nodes {
		if !nodes[i].Live() {
			continue
		}

		err := checker.CheckPendingChange(ctx, nodes[i].ID)
		if refusal, isRefusal := errors.AsType[*system.RefusalError](err); isRefusal {
			return []checks.Check{{Name: checks.Condition, Level: checks.Block, Detail: c.profileError(err).Error(), Hint: refusal.Hint}}
		}
		if err != nil {
			detail := fmt.Sprintf("not checked: whether the settings are in effect on node %s: %v", nodes[i].ID, c.profileError(err))
			results = []checks.Check{{Name: checks.Unchecked, Level: checks.Unknown, Detail: detail}}
		}
	}
	return results
}

// AwaitNotice waits until a node has had the time to notice a change that was made at changedAt. Before
// that, Outdated may overlook the change. For example, Patroni reads its configuration every ten seconds.
func (c *Cluster) AwaitNotice(ctx context.Context, id string, changedAt time.Time) error {
	if !c.Config.outdated.empty() || c.outdatedSource() == nil {
		return nil
	}

	noticeTime, err := c.outdatedSource().NoticeTime(ctx, id)
	if err != nil {
		return c.profileError(err)
	}
	sleep.For(ctx, time.Until(changedAt.Add(noticeTime)))
	return context.Cause(ctx)
}

// Outdated tells whether a node needs a restart in order to apply a change. It fails unless KnowsOutdated.
func (c *Cluster) Outdated(ctx context.Context, id string) (reports.Outdated, error) {
	m, err := c.Config.member(id)
	switch {
	case err != nil:
		return reports.Outdated{}, err
	case !c.Config.outdated.empty():
		why, probeErr := c.probeOutdated(ctx, m)
		return reports.Outdated{Why: why}, probeErr
	case c.outdatedSource() == nil:
		return reports.Outdated{}, errors.New("the recipe has no probe outdated")
	}

	why, procedure, err := c.outdatedSource().Outdated(ctx, id)
	return reports.Outdated{Why: shortened(why), Procedure: shortened(procedure)}, c.profileError(err)
}

// probeOutdated returns the reason that the probe "outdated" gives, or "" if the node is up to date. Unlike
// for other probes, a failure counts as a no only if it is a deliberate one: the exit code 1, or an answer in
// which jq or find finds nothing. For example, the exit code 255 of ssh says nothing about the node.
func (c *Cluster) probeOutdated(ctx context.Context, m *member) (string, error) {
	probe := c.Config.outdated
	fetched := c.fetch(ctx, probe, m.vars)
	if exit, hasExited := errors.AsType[exitError](fetched.err); hasExited && exit.code == 1 {
		return "", nil
	}
	if fetched.err != nil {
		return "", fetched.err
	}

	why, err := probe.value(probe.evaluate(ctx, fetched, m.vars, c.Config.secrets), m.vars, c.Config.secrets)
	_, isUnanswered := errors.AsType[noAnswerError](err)
	_, isRaised := errors.AsType[raisedError](err)
	if isUnanswered || isRaised {
		return "", err
	}
	if err != nil {
		return "", nil //nolint:nilerr // The answer has no reason in it.
	}
	if why == "" || why == "true" {
		return "its probe outdated says so", nil
	}
	return shortened(why), nil
}
