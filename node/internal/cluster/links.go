package cluster

import (
	"context"
	"slices"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/progress"
	"tidal/node/kit/sleep"
	"tidal/node/rules/quorum"
)

// Both timeouts fit into the 2 s for which a stopping node waits for its approval. Outside of
// a survey, a probe waits longer while it is behind a large reply that is arriving.
const (
	linkProbeTimeout  = 1200 * time.Millisecond // for one call over a link
	linkSurveyTimeout = 1500 * time.Millisecond // for a peer to probe its own links
)

// probeBytes is the size of a probe and of its answer. It fills a packet also on a network with jumbo
// frames, because a link can carry small packets and lose all full ones, for example after the MTU
// of a tunnel has changed. It still fits into the first window of TCP, so it needs no further round trip.
const probeBytes = 10 << 10

// padding returns a list of no names that has probeBytes. Every release ignores its spaces.
func padding() []byte { return []byte(strings.Repeat(" ", probeBytes)) }

// ProbeLinks calls every other member, and returns those that answer.
//
// Heartbeats are no substitute. They miss a link that broke a moment ago, and a node still hears a
// peer that it cannot dial.
func (ps *Peers) ProbeLinks(ctx context.Context) api.Links {
	return api.Links{Reached: ps.probe(ctx, func(string) bool { return true })}
}

// probe calls the selected members at the same time, and returns those that answer, sorted.
func (ps *Peers) probe(ctx context.Context, selected func(node string) bool) []string {
	ctx, cancel := progress.WithTimeout(ctx, linkProbeTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	reached := []string{}
	for _, m := range ps.View().Members {
		connected := m.Node != ps.o.Node && ps.up(m.Node) && !ps.unreached(m.Node)
		if !connected || !selected(m.Node) {
			continue
		}
		calls.Go(func() {
			if ps.probeLink(ctx, m.Node) {
				mu.Lock()
				defer mu.Unlock()
				reached = append(reached, m.Node)
			}
		})
	}
	calls.Wait()
	slices.Sort(reached)
	return reached
}

// probeLink reports whether both connections for calls to a node work.
//
// The large call has a connection that only looks, because a link that loses full-size packets blocks that connection
// for good. The small call tries the connection that carries writes. It asks the node for its link to itself, which
// it answers without a further call.
func (ps *Peers) probeLink(ctx context.Context, node string) bool {
	isAnswered := func(payload []byte) bool {
		_, err := ps.Ask(ctx, node, wire.MethodLinks, payload)
		return err == nil
	}

	smallCall := make(chan bool, 1)
	go func() { smallCall <- isAnswered([]byte(node)) }()
	carriesFullPackets := isAnswered(padding())
	carriesWrites := <-smallCall

	return carriesFullPackets && carriesWrites
}

// answerLinks answers wire.MethodLinks. The payload names the members to probe, and the answer
// those that were reached, both separated by spaces. A probe is such a call that names nobody.
func (ps *Peers) answerLinks(ctx context.Context, payload []byte) ([]byte, error) {
	asked := time.Now()
	wanted := strings.Fields(string(payload))
	reached := ps.probe(ctx, func(node string) bool { return slices.Contains(wanted, node) })
	// A node whose disk has just begun to hang can answer calls, but acknowledges no write.
	// So its raft loop must have run after the call arrived.
	for ps.o.Host.Idle() >= time.Since(asked) {
		ps.o.Host.Wake()
		if !sleep.For(ctx, 5*time.Millisecond) {
			return nil, apierr.NotReady("the raft loop of node %s is stalled", ps.o.Node)
		}
	}

	// A leader that only asks about the links of others must get its answer over a poor link too.
	isProbe := len(wanted) == 0
	if isProbe {
		return padding(), nil
	}
	return []byte(strings.Join(reached, " ")), nil
}

// surveyLinks has some nodes probe their links to each other. It omits a node that does not answer.
func (ps *Peers) surveyLinks(ctx context.Context, nodes []string) quorum.Nodes {
	ctx, cancel := context.WithTimeout(ctx, linkSurveyTimeout)
	defer cancel()
	var mu sync.Mutex
	var calls sync.WaitGroup
	answers := quorum.Nodes{}
	for _, node := range nodes {
		calls.Go(func() {
			reached, err := ps.reachedBy(ctx, node, nodes)
			if err != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			answers[node] = slices.DeleteFunc(slices.Clone(nodes), func(peer string) bool {
				return peer == node || slices.Contains(reached, peer)
			})
		})
	}
	calls.Wait()
	return answers
}

// reachedBy returns the peers that a node reaches.
func (ps *Peers) reachedBy(ctx context.Context, node string, peers []string) ([]string, error) {
	payload := []byte(strings.Join(peers, " "))
	if node == ps.o.Node {
		answer, err := ps.answerLinks(ctx, payload)
		return strings.Fields(string(answer)), err
	}
	answer, err := ps.Ask(ctx, node, wire.MethodLinks, payload)
	return strings.Fields(string(answer)), err
}
