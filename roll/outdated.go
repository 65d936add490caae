package roll

import (
	"context"
	"fmt"
	"slices"

	"golang.org/x/sync/errgroup"

	"tidal/node/kit/clip"
)

// ConditionOutdated is the preset of Options.If that restarts only the nodes that Runner.Outdated names.
const ConditionOutdated = "outdated"

// outdatedTextBytes limits each text about an outdated node, because a report has a size limit.
const outdatedTextBytes = 600

// Outdated says that a node runs with other settings or another program than its next start would.
type Outdated struct {
	// Why is the reason. It is empty if the node is up to date.
	Why string `json:"why,omitempty"`
	// Procedure is set if no roll can bring the node up to date, and tells the operator what can.
	Procedure string `json:"procedure,omitempty"`
}

// OutdatedNode is a node that a finished roll has left outdated, or of which that is unknown.
type OutdatedNode struct {
	Outdated

	Node string `json:"node"` // A node of another cluster on the same machines is named CLUSTER/NODE.
	// Unknown is the reason why tidal could not ask the node. Why is then empty.
	Unknown string `json:"unknown,omitempty"`
}

// restartWouldUpdate answers the condition ConditionOutdated.
func (c *restartCondition) restartWouldUpdate(ctx context.Context, id string) (bool, error) {
	if c.outdated == nil {
		return false, &TroubleError{
			Node: id,
			Why:  "nothing tells whether a node of this cluster is outdated",
			Hint: "give the recipe a probe outdated, then `tidal roll resume`",
		}
	}

	outdated, err := c.outdated(ctx, id)
	if err != nil {
		return false, &TroubleError{Node: id, Why: fmt.Sprintf("it is unknown whether node %s is outdated: %v", id, err)}
	}
	if outdated.Procedure != "" {
		c.emit(Event{Event: "note", Node: id, Note: "it is outdated, but a restart now would not change that"})
		return false, nil
	}
	if outdated.Why != "" {
		c.emit(Event{Event: "note", Node: id, Note: "it is outdated: " + outdated.Why})
	}
	return outdated.Why != "", nil
}

// stillOutdated asks all nodes at the end of a roll. It leaves out a node that the operator has skipped and
// that gives no answer, because that one may be switched off on purpose.
func (c *restartCondition) stillOutdated(ctx context.Context) []OutdatedNode {
	if c.outdated == nil {
		return nil
	}

	ids := slices.Sorted(slices.Values(c.plan.Expected()))
	nodes := make([]OutdatedNode, len(ids))
	var queries errgroup.Group
	queries.SetLimit(QueryConcurrency)
	for i, id := range ids {
		queries.Go(func() error {
			outdated, err := c.outdated(ctx, id)
			nodes[i].Node = id
			nodes[i].Why = clip.Fit(outdated.Why, outdatedTextBytes)
			nodes[i].Procedure = clip.Fit(outdated.Procedure, outdatedTextBytes)
			if err != nil && slices.Contains(c.plan.Rolled(), id) {
				nodes[i].Unknown = clip.Fit(err.Error(), outdatedTextBytes)
			}
			return nil
		})
	}
	_ = queries.Wait() // The functions return no errors.

	return slices.DeleteFunc(nodes, func(n OutdatedNode) bool { return n.Why == "" && n.Unknown == "" })
}
