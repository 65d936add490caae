package nats

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidal/roll/internal/system"
)

// This file has the rules about the servers and JetStream's metadata. streamrules.go has those about
// each stream and consumer.

const electionHint = "wait for the election; if too few of its servers run for one, start the others with --only"

// mayStop implements system.Cluster.MayStop. The first rule that does not pass gives the answer.
func (s *snapshot) mayStop(q *system.Question) (system.Effects, error) {
	rules := []func(*system.Question) error{
		s.checkAnswers,
		s.checkIdentities,
		s.checkSilentNodesAreDown,
		s.checkOtherServers,
		s.checkRoutes,
		s.checkMetadata,
		s.checkCopiesAgree,
		s.checkGroups,
		s.checkSuccessors,
		s.checkSwitchover,
		s.checkEmptyServersStartSingly,
	}
	for _, rule := range rules {
		if err := rule(q); err != nil {
			return system.Effects{}, err
		}
	}

	// After a switchover, every server goes on holding its replicas and its clients.
	if q.IsSwitchover() {
		return system.Effects{}, nil
	}
	return s.effects(q), nil
}

// checkAnswers requires all pages of each server that answers at all.
func (s *snapshot) checkAnswers(q *system.Question) error {
	for _, each := range s.servers {
		isSilent := !each.answers() && !system.IsUnknown(each.info.Err)
		if isSilent || q.Excuses(each.node) {
			continue
		}
		if err := cmp.Or(each.info.Err, each.health.Err, each.jetStream.Err, each.routes.Err); err != nil {
			return system.Unknownf("%s: %v", each.node, err)
		}
		if each.routes.Value.ServerID != each.info.Value.ID {
			return system.Unknownf("%s: another process has answered /routez than /varz", each.node)
		}
		if each.jetStream.Value.StreamCount > 0 && len(each.jetStream.Value.Accounts) == 0 {
			return system.Unknownf("%s has streams, but does not list them", each.node)
		}
	}

	if len(s.answering()) == 0 {
		return system.Unknownf("no server answers; check the value monitor_port, or start the servers by hand if all are down")
	}
	return nil
}

// checkIdentities requires that the nodes are different servers of one cluster or supercluster.
func (s *snapshot) checkIdentities(*system.Question) error {
	servers := s.answering()
	for i, each := range servers {
		for _, earlier := range servers[:i] {
			own, other := &each.info.Value, &earlier.info.Value
			isInSameCluster := each.isProvenToShareClusterWith(earlier)
			isInSupercluster := own.Gateway.Name != "" && other.Gateway.Name != ""

			switch {
			case own.ID == other.ID:
				return system.Refuse(fmt.Sprintf("the same server answers for %s and %s", earlier.node, each.node),
					"give each node of the recipe the address of its own server, and not that of a load balancer")
			case own.Name == other.Name:
				return system.Refuse(fmt.Sprintf("%s and %s have the same server_name", earlier.node, each.node),
					"JetStream takes them for one server, so give each a name of its own")
			case !isInSameCluster && !isInSupercluster:
				return system.Refuse(fmt.Sprintf("%s is %s, and %s is %s", earlier.node, other.membership(), each.node, own.membership()),
					"correct the recipe if it names the wrong machine; otherwise mend the block cluster in that server's configuration, and restart it by hand")
			}
		}
	}
	return nil
}

func (i *serverInfo) membership() string {
	if i.Cluster.Name == "" {
		return "in no cluster"
	}
	return "in the cluster " + i.Cluster.Name
}

// checkSilentNodesAreDown requires that the peers of a node that does not answer tidal have lost it too.
// Otherwise it may be serving clients, and hold streams that no other server knows.
func (s *snapshot) checkSilentNodesAreDown(q *system.Question) error {
	at := slices.IndexFunc(s.servers, func(each *server) bool { return !each.answers() && q.Stops(each.node) })
	strangers := s.strangers()
	if at < 0 || len(strangers) == 0 {
		return nil
	}
	return system.Unknownf("%s does not answer tidal, but may be %s, to which its peers are still connected; "+
		"check its monitoring port and that the recipe lists every server, or restart it by hand if it hangs", s.servers[at].node, strangers[0])
}

// isRoutine reports whether a stop is no repair, because a server is healthy or was so when the plan was made.
func (s *snapshot) isRoutine(q *system.Question) bool {
	return len(q.ServedInPlan) > 0 || slices.ContainsFunc(s.stopping(q), (*server).isHealthy)
}

// checkOtherServers allows a routine stop only while all others are healthy, so that a roll never uses
// up the margin of a damaged cluster.
func (s *snapshot) checkOtherServers(q *system.Question) error {
	if !s.isRoutine(q) {
		return nil
	}
	for _, each := range s.servers {
		if !each.isHealthy() && !q.Stops(each.node) && !q.Excuses(each.node) {
			return system.Refuse(fmt.Sprintf("%s is unhealthy: %v", each.node, each.fault()), s.hintAboutUnhealthyServer(q, each))
		}
	}
	return nil
}

// hintAboutUnhealthyServer offers --skip only if JetStream's metadata can spare that server during the stop. Of three
// servers, for example, it cannot spare two.
func (s *snapshot) hintAboutUnhealthyServer(q *system.Question, unhealthy *server) string {
	withSkip := *q
	withSkip.Excused = append(slices.Clone(q.Excused), unhealthy.node)

	if s.checkMetadata(&withSkip) != nil {
		return system.RepairHint(unhealthy.node)
	}
	return system.SkipHint(unhealthy.node)
}

// checkRoutes requires a route between any two healthy servers of a cluster that stay up. A server passes
// a message on only once, so two servers without a route split their clients even without JetStream.
func (s *snapshot) checkRoutes(q *system.Question) error {
	staying := slices.DeleteFunc(s.answering(), func(each *server) bool { return q.Stops(each.node) || q.Excuses(each.node) || !each.isHealthy() })
	for _, from := range staying {
		for _, to := range staying {
			needsRoute := from != to && from.info.Value.mayShareClusterWith(&to.info.Value)
			if needsRoute && !from.hasRouteTo(to) {
				return system.Refuse(fmt.Sprintf("%s has no route to %s", from.node, to.node),
					"mend the network or the routes between these two; either of them may be restarted, with --only")
			}
		}
	}
	return nil
}

func (s *server) hasRouteTo(other *server) bool {
	for _, route := range s.routes.Value.Routes {
		if route.RemoteID == other.info.Value.ID {
			return true
		}
	}
	return false
}

// checkMetadata requires that JetStream's metadata keeps its quorum, and that no other voter is missing.
func (s *snapshot) checkMetadata(q *system.Question) error {
	stoppingVoters := s.stoppingVoters(q)
	if len(stoppingVoters) == 0 {
		return nil
	}

	view := stoppingVoters[0].meta()
	leader := s.metaLeader()
	switch {
	case leader != nil:
		return s.checkVotersOfLeader(q, leader)
	case view.Leader != "" && s.byName(view.Leader) == nil:
		return s.checkListedVotersSuffice(q, view)
	}

	voters := slices.DeleteFunc(s.answering(), func(each *server) bool { return each.meta() == nil })
	if s.isRoutine(q) || spoilsElection(q, voters, view.Size) {
		return system.RefuseForNow("JetStream's metadata has no leader", electionHint)
	}
	return nil // There is no quorum to lose, and a restart may bring it back.
}

func (s *snapshot) stoppingVoters(q *system.Question) []*server {
	return slices.DeleteFunc(s.stopping(q), func(each *server) bool { return each.meta() == nil })
}

// spoilsElection reports whether the running members of a group without a leader could elect one, and could
// no longer after the stop.
func spoilsElection(q *system.Question, running []*server, size int) bool {
	staying := slices.DeleteFunc(slices.Clone(running), func(each *server) bool { return !each.canBeCountedOn(q) })
	return len(running) >= majorityOf(size) && len(staying) < majorityOf(size)
}

// fewestVotersForARestart is the smallest size at which the metadata keeps its quorum without one voter.
const fewestVotersForARestart = 3

// checkVotersOfLeader judges the metadata by the view of its leader. If it has too few voters to keep its quorum in any
// case, that is no damage but an outage.
func (s *snapshot) checkVotersOfLeader(q *system.Question, leader *server) error {
	remaining := 0
	if leader.canBeCountedOn(q) {
		remaining++
	}

	var missing []string
	for _, peer := range leader.meta().Peers {
		listed := s.byName(peer.Name)
		switch {
		case listed != nil && !listed.canBeCountedOn(q):
		case !peer.isInContact() || !peer.IsCurrent:
			missing = append(missing, s.describe(peer.Name))
		case listed == nil && s.hasSilentNode():
			// This voter may be the node that does not answer, so it is not counted on.
		default:
			remaining++
		}
	}

	// The name of a silent node is unknown, so each one that may be away accounts for any missing voter.
	mayBeAway := slices.DeleteFunc(slices.Clone(s.servers), func(each *server) bool {
		return each.answers() || (!q.Excuses(each.node) && !q.Stops(each.node))
	})
	if len(missing) > len(mayBeAway) && s.isRoutine(q) {
		return system.Refuse("JetStream's metadata has voters that are offline or behind: "+strings.Join(missing, ", "),
			"wait, or start them; remove a server that is gone for good with `nats server cluster peer-remove`")
	}

	size := leader.voterCount()
	isOutage := size < fewestVotersForARestart && remaining >= size-len(s.stoppingVoters(q))
	if remaining < majorityOf(size) && !isOutage {
		return system.Refuse(fmt.Sprintf("JetStream's metadata would keep %d of %d voters, and its quorum is %d", remaining, size, majorityOf(size)),
			"bring back the voters that are away, skip none of them, and stop fewer servers at a time")
	}
	return nil
}

// checkListedVotersSuffice judges the metadata if tidal cannot ask its leader. A server is healthy only if it
// is current, so the healthy nodes of the recipe are the evidence.
func (s *snapshot) checkListedVotersSuffice(q *system.Question, view *raftView) error {
	remaining := 0
	for _, each := range s.answering() {
		followsSameLeader := each.meta() != nil && each.meta().Leader == view.Leader
		if followsSameLeader && each.isHealthy() && each.canBeCountedOn(q) {
			remaining++
		}
	}
	if view.Size > 0 && remaining >= majorityOf(view.Size) {
		return nil
	}
	return s.errLeaderCannotBeAsked("JetStream's metadata", view.Leader)
}

// errLeaderCannotBeAsked returns the unknown for a group whose leader is no node that answers.
func (s *snapshot) errLeaderCannotBeAsked(group, leader string) error {
	wayOn := "list every server with JetStream in the recipe, also those of the other clusters of a supercluster"
	if s.hasSilentNode() {
		wayOn = "if that is a node that is down, wait for the election"
	}
	return system.Unknownf("%s is led by %s, which tidal cannot ask; %s", group, s.describe(leader), wayOn)
}
