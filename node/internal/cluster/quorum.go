package cluster

import (
	"fmt"
	"strings"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/state/meta"
)

const quorumHint = "`tidal status` shows the nodes that are down: start them"

// missingQuorum explains that too few of a group's voters are up, as far as this node can tell, or returns "".
func (ps *Peers) missingQuorum(group string, voters []string) string {
	var down []string
	for _, node := range voters {
		if node != ps.o.Node && !ps.running(node) {
			down = append(down, node)
		}
	}
	up := len(voters) - len(down)
	quorum := len(voters)/2 + 1
	if len(down) == 0 || up >= quorum {
		return ""
	}
	return fmt.Sprintf("no quorum: %s needs %d of its %d voters, and node %s reaches %d (not %s)",
		group, quorum, len(voters), ps.o.Node, up, strings.Join(down, ", "))
}

// Explain puts a missing quorum in front of the error of a request that found no owner. It keeps the code.
func (ps *Peers) Explain(table string, err error) error {
	switch api.CodeOf(err) {
	case api.CodeNoOwner, api.CodeOwnerUnreachable, api.CodeStaleOwner, api.CodeOutcomeUnknown:
	default:
		return err
	}
	t, exists := ps.View().TableNamed(table)
	if !exists {
		return err
	}
	why := ps.missingQuorum("table "+table, meta.Voters(t))
	if why == "" {
		return err
	}
	explained := *api.AsError(err)
	explained.Message = why + ": " + explained.Message
	if explained.Hint == "" {
		explained.Hint = quorumHint
	}
	return &explained
}

// unanswered returns the error of a request that the metadata leader did not answer in time.
func (md *Metadata) unanswered(what string, last error) *api.Error {
	e := &api.Error{Code: api.CodeNotReady, Message: what + ": " + apierr.Message(last), Hint: "see whether a quorum of the nodes is up: tidal status"}
	if why := md.peers.missingQuorum("the metadata", md.View().MetaVoters()); why != "" {
		e.Message = why + ": " + e.Message
		e.Hint = quorumHint
	}
	return e
}
