package nats

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	natsclient "github.com/nats-io/nats.go"

	"tidal/node/kit/phrase"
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
// a stream that cannot be moved fails only a switchover.
func (c *cluster) HandOver(ctx context.Context, request system.HandoverRequest) error {
	leader := c.observeServer(ctx, c.recipe.Node(request.Leader), pageOfLedStreams)
	if err := cmp.Or(leader.info.Err, leader.jetStream.Err); err != nil {
		return err
	}
	if len(leader.ledStreams()) == 0 || !canNameSuccessor(leader.info.Value.Version) {
		return nil
	}

	successors, err := c.chooseSuccessors(ctx, request)
	if err != nil {
		return err
	}

	streams := &streamHandover{cluster: c, request: request, former: leader, successors: successors}
	handover := system.Handover{
		Former:      request.Leader,
		Limit:       system.UsualHandoverLimit,
		Move:        streams.move,
		CheckReturn: streams.checkReturn,
		MoveBack:    streams.moveBack,
		Diagnose:    streams.describeMoves,
	}

	if request.Switchover == nil {
		return c.recipe.HandOver(ctx, handover)
	}

	// A successor that gets no stream from this server would not lead, and so would seem to have failed.
	movesAny, err := streams.movesAny(ctx)
	if err != nil {
		return err
	}
	if !movesAny {
		return streams.accountForRemainingStreams(ctx)
	}

	handover.Successor = request.Switchover.To
	return c.recipe.HandOver(ctx, handover)
}

// streamHandover moves the streams that one server leads.
type streamHandover struct {
	*cluster

	request system.HandoverRequest
	former  *server
	// successors is the result of chooseSuccessors.
	successors map[string][]string
	// moved has the name of the server that has taken over, by the name of each stream.
	moved map[string]string
}

func (h *streamHandover) movesAny(ctx context.Context) (bool, error) {
	opened, err := connect(ctx, &h.recipe)
	if err != nil {
		return false, err
	}
	defer opened.close()

	return slices.ContainsFunc(h.ownStreams(ctx, opened), func(stream string) bool { return len(h.successors[stream]) > 0 }), nil
}

func (h *streamHandover) move(ctx context.Context) error {
	opened, err := connect(ctx, &h.recipe, h.former.node)
	if err != nil {
		return err
	}
	defer opened.close()

	h.moved = map[string]string{}
	var failures []error
	for _, stream := range h.ownStreams(ctx, opened) {
		if len(h.successors[stream]) == 0 {
			continue
		}

		successor, moveErr := h.moveStream(ctx, opened, stream, h.former.name(), h.successors[stream])
		if successor != "" {
			h.moved[stream] = successor
		}
		if moveErr != nil {
			failures = append(failures, fmt.Errorf("move the stream %s: %w", stream, moveErr))
		}
	}

	if h.request.Switchover == nil {
		return nil
	}
	return cmp.Or(cmp.Or(failures...), h.accountForRemainingStreams(ctx))
}

// accountForRemainingStreams tells the operator which streams a switchover has left where they were.
func (h *streamHandover) accountForRemainingStreams(ctx context.Context) error {
	former := h.observeServer(ctx, h.recipe.Node(h.former.node), pageOfLedStreams)
	if err := cmp.Or(former.info.Err, former.jetStream.Err); err != nil {
		return err
	}

	remaining := former.ledStreams()
	if len(remaining) == 0 {
		return nil
	}

	text := "it still leads " + phrase.FirstNames(remaining) + ", because tidal moves only streams of its own account, and only to a replica"
	isOnlyPurpose := h.request.Switchover.To == ""
	if len(h.moved) == 0 && isOnlyPurpose {
		return errors.New(text)
	}
	h.recipe.Watcher().Say(h.former.node, "warning: "+text)
	return nil
}

func (h *streamHandover) describeMoves(context.Context) string {
	var moves []string
	for _, stream := range slices.Sorted(maps.Keys(h.moved)) {
		moves = append(moves, fmt.Sprintf("server %s has taken over the stream %s", h.moved[stream], stream))
	}
	return phrase.FirstFew(moves)
}

// checkReturn only asks whether a return can work. Raft itself lets no server lead that lacks a committed message.
func (h *streamHandover) checkReturn(ctx context.Context) error {
	if fault := h.observeServer(ctx, h.recipe.Node(h.former.node), pageOfLedStreams).fault(); fault != nil {
		return fmt.Errorf("it is unhealthy: %w", fault)
	}
	return nil
}

func (h *streamHandover) moveBack(ctx context.Context) error {
	opened, err := connect(ctx, &h.recipe, h.request.Preferred...)
	if err != nil {
		return err
	}
	defer opened.close()

	var failures []error
	for _, stream := range slices.Sorted(maps.Keys(h.moved)) {
		// A successor that fails may have lost an election meanwhile.
		leader := cmp.Or(leaderOf(ctx, opened, stream), h.moved[stream])
		if leader == h.former.name() {
			continue
		}
		if _, err = h.moveStream(ctx, opened, stream, leader, []string{h.former.name()}); err != nil {
			failures = append(failures, fmt.Errorf("move the stream %s: %w", stream, err))
		}
	}
	return cmp.Or(failures...)
}

// checkSwitchover refuses a switchover that NATS cannot make as the operator has asked.
func (s *snapshot) checkSwitchover(q *system.Question) error {
	if !q.IsSwitchover() {
		return nil
	}

	for _, g := range s.streamsThatLoseTheirLeader(q) {
		if leader := g.leader().server; !canNameSuccessor(leader.info.Value.Version) {
			return system.Refuse(leader.node+" runs a NATS before 2.11, which lets nobody choose a leader",
				"`nats stream cluster step-down` starts an election, during which publishers are refused")
		}

		chosen := q.Switchover.To
		holdsReplica := slices.ContainsFunc(g.replicas, func(r *replica) bool { return r.server.node == chosen })
		if holdsReplica && len(s.successorsFor(g, []string{chosen})) == 0 {
			return system.Refuse(fmt.Sprintf("%s cannot lead %s, because it has no room, or other messages than the leader", chosen, g),
				"choose another node, or mend that one first")
		}
	}
	return nil
}

// chooseSuccessors returns the names of the servers that may lead each stream of a node, by the stream's name.
func (c *cluster) chooseSuccessors(ctx context.Context, request system.HandoverRequest) (successors map[string][]string, _ error) {
	preferred := slices.DeleteFunc(slices.Clone(request.Preferred), func(node string) bool { return !request.Switchover.Admits(node) })

	q := &system.Question{Nodes: []string{request.Leader}, LogsIn: true, Switchover: request.Switchover}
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

// moveStream asks a stream's leader to hand over, and returns the name of the new one. It does nothing unless the
// server with the name former leads, because another account may have a stream of the same name.
func (c *cluster) moveStream(ctx context.Context, opened *session, stream, former string, successors []string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, c.recipe.Timeout)
	defer cancel()

	info, err := opened.streamInfo(ctx, stream)
	if err != nil || info.View.Leader != former {
		return "", err
	}
	at := slices.IndexFunc(successors, func(name string) bool {
		peer := info.View.peer(name)
		return peer != nil && peer.isInContact()
	})
	if at < 0 {
		return "", errors.New("its leader has no contact with a successor")
	}

	var stepDown stepDownRequest
	stepDown.Placement.Preferred = successors[at]
	body, _ := json.Marshal(stepDown) //nolint:errchkjson // A struct of strings always encodes.
	if _, err = request[struct{}](ctx, opened, "$JS.API.STREAM.LEADER.STEPDOWN."+stream, body); err != nil {
		return "", err
	}

	for sleep.For(ctx, electionInterval) {
		switch leader := leaderOf(ctx, opened, stream); {
		case slices.Contains(successors, leader):
			return leader, nil
		case leader != "" && leader != former:
			return leader, fmt.Errorf("server %s has won the election instead", leader)
		}
	}
	return "", errors.New("no other server has taken over")
}

// leaderOf asks once, and only briefly, because nobody answers a request that meets the election. It then returns "".
func leaderOf(ctx context.Context, opened *session, stream string) string {
	const patience = 500 * time.Millisecond
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()

	info, err := opened.streamInfo(ctx, stream)
	if err != nil {
		return ""
	}
	return info.View.Leader
}
