package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	natsclient "github.com/nats-io/nats.go"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// electionInterval is the pause between two looks for the new leader of a stream.
const electionInterval = 20 * time.Millisecond

// CheckHandover implements system.Cluster. It tries the login and the list of streams, which the canary needs
// too. A stream that tidal may not move still gets a new leader when its server stops.
func (c *cluster) CheckHandover(ctx context.Context, _ string) error {
	opened, err := connect(ctx, &c.recipe)
	if err != nil {
		return err
	}
	defer opened.close()

	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()
	if err = listStreams(ctx, opened); errors.Is(err, natsclient.ErrPermissionViolation) {
		return system.Refuse(err.Error(), "let the user publish to $JS.API.STREAM.>, and subscribe to _INBOX.>")
	}
	return nil // Any other failure is damage, which the rules judge.
}

// HandOver implements system.Cluster. It moves the streams of tidal's own account one by one, each to a
// server that will not need to hand it over again. The server itself moves all that remains as it stops, so
// a stream that cannot be moved is no reason to hold up the roll.
func (c *cluster) HandOver(ctx context.Context, node string, preferred []string) error {
	leader := c.observeServer(ctx, c.recipe.Node(node), pageOfLedStreams)
	if err := cmp.Or(leader.info.Err, leader.jetStream.Err); err != nil {
		return err
	}
	if len(leader.ledStreams()) == 0 || !canNameSuccessor(leader.info.Value.Version) {
		return nil
	}

	successors, err := c.chooseSuccessors(ctx, node, preferred)
	if err != nil {
		return err
	}

	// Each stream has a successor of its own, so the hooks get none.
	return c.recipe.AroundHandover(ctx, node, "", func() error {
		opened, connectErr := connect(ctx, &c.recipe, node)
		if connectErr != nil {
			return connectErr
		}
		defer opened.close()

		for _, stream := range c.ownStreams(ctx, opened) {
			if len(successors[stream]) > 0 {
				c.moveStream(ctx, opened, stream, leader.name(), successors[stream])
			}
		}
		return nil
	})
}

// chooseSuccessors returns the names of the servers that may lead each stream of a node, by the stream's name.
func (c *cluster) chooseSuccessors(ctx context.Context, node string, preferred []string) (successors map[string][]string, _ error) {
	q := &system.Question{Nodes: []string{node}, LogsIn: true}
	err := c.lookUntilAccepted(ctx, q, func(s *snapshot) error {
		// tidal does not know the account of its user. So a server that is unfit for a stream gets none of the same name.
		successors = map[string][]string{}
		unfit := map[string][]string{}
		for _, g := range s.streamsThatLoseTheirLeader(q) {
			fit := s.successorsFor(g, preferred)
			successors[g.stream] = append(successors[g.stream], fit...)
			for _, r := range g.replicas {
				if !slices.Contains(fit, r.server.name()) {
					unfit[g.stream] = append(unfit[g.stream], r.server.name())
				}
			}
		}

		for stream, names := range successors {
			successors[stream] = slices.DeleteFunc(names, func(name string) bool { return slices.Contains(unfit[stream], name) })
		}
		return s.checkCopiesAgree(q)
	})
	return successors, err
}

// canNameSuccessor reports whether a server is at least NATS 2.11. An older one cannot be told who shall
// lead, and refuses publishers for 250 ms before it steps down on request. Its own stop costs them less.
func canNameSuccessor(version string) bool { return isAtLeast(version, 11) }

// ownStreams returns those streams of the session's account that it can list.
func (c *cluster) ownStreams(ctx context.Context, opened *session) []string {
	var names []string
	for {
		call, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
		page, err := opened.streamNames(call, len(names))
		cancel()

		names = append(names, page.Names...)
		if err != nil || len(page.Names) == 0 || len(names) >= page.Total {
			return names
		}
	}
}

// stepDownRequest asks the leader of a stream to hand over.
type stepDownRequest struct {
	Placement struct {
		Preferred string `json:"preferred"`
	} `json:"placement"`
}

// moveStream asks a stream's leader to hand over, and waits for the new one. It does nothing unless the
// server with the name former leads, because another account may have a stream of the same name.
func (c *cluster) moveStream(ctx context.Context, opened *session, stream, former string, successors []string) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	info, err := opened.streamInfo(ctx, stream)
	if err != nil || info.View.Leader != former {
		return
	}
	at := slices.IndexFunc(successors, func(name string) bool {
		peer := info.View.peer(name)
		return peer != nil && peer.isInContact()
	})
	if at < 0 {
		return
	}

	var stepDown stepDownRequest
	stepDown.Placement.Preferred = successors[at]
	body, _ := json.Marshal(stepDown) //nolint:errchkjson // A struct of strings always encodes.
	if _, err = request[struct{}](ctx, opened, "$JS.API.STREAM.LEADER.STEPDOWN."+stream, body); err != nil {
		return
	}

	for sleep.For(ctx, electionInterval) {
		if hasNewLeader(ctx, opened, stream, former) {
			return
		}
	}
}

// hasNewLeader asks once, and only briefly, because nobody answers a request that meets the election.
func hasNewLeader(ctx context.Context, opened *session, stream, former string) bool {
	const patience = 500 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	info, err := opened.streamInfo(ctx, stream)
	return err == nil && info.View.Leader != "" && info.View.Leader != former
}
