package etcd

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	"google.golang.org/grpc"

	"tidal/node/kit/sleep"
	"tidal/roll/internal/system"
)

// This file finds members that have other data at the same position. Raft does not notice that, and a member that was
// away for long gets the leader's whole database. So a roll could replace the good copies by the bad one.

const (
	// A member reports its revision and its applied index at slightly different moments. So a difference counts only
	// if each of these looks finds it.
	looksAtADifference = 4
	pauseBetweenLooks  = 200 * time.Millisecond

	// largestHashedDatabase limits the bytes in use, because a member commits nothing while it computes a hash.
	largestHashedDatabase = 32 << 20

	// comparisonLifetime lets the questions about several nodes share one comparison.
	comparisonLifetime = 2 * time.Second
)

// comparison is the result of comparing the healthy members with each other.
type comparison struct {
	memberIDs   []uint64
	differences []difference
	// whyIncomplete is set if only the members' positions could be compared.
	whyIncomplete error
	ended         time.Time
}

// difference says that two members have other data.
type difference struct {
	firstID, secondID uint64
	// evidence continues the sentence "a has other data than b:".
	evidence string
}

func (d difference) isBetween(first, second uint64) bool {
	return d.firstID == first && d.secondID == second
}

// sample is one observation of a member's data.
type sample struct {
	member *member
	status *pb.StatusResponse
	// fingerprint must be equal on all members that have the same basis. Both are empty if there is none.
	fingerprint, basis string
}

func (s *sample) revision() int64 { return s.status.GetHeader().GetRevision() }

// isBehind reports whether a member has applied at least as much as another one, and yet has a lower revision.
func (s *sample) isBehind(other *sample) bool {
	return s.status.GetRaftAppliedIndex() >= other.status.GetRaftAppliedIndex() && s.revision() < other.revision()
}

// compareCopies compares the healthy members of a snapshot, unless that has just been done.
func (c *cluster) compareCopies(ctx context.Context, s *snapshot) *comparison {
	healthy := slices.DeleteFunc(slices.Clone(s.members), func(m *member) bool { return !m.isHealthy() })
	var ids []uint64
	for _, m := range healthy {
		ids = append(ids, m.id)
	}

	latest := c.latestComparison.Load()
	if latest != nil && slices.Equal(latest.memberIDs, ids) && time.Since(latest.ended) < comparisonLifetime {
		return latest
	}

	result, _, _ := c.comparisons.Do(fmt.Sprint(ids), func() (any, error) {
		compared := &comparison{memberIDs: ids}
		compared.differences, compared.whyIncomplete = c.findLastingDifferences(ctx, healthy)
		compared.ended = time.Now()
		c.latestComparison.Store(compared)
		return compared, nil
	})
	return result.(*comparison) //nolint:forcetypeassert // The function above returns nothing else.
}

func (c *cluster) findLastingDifferences(ctx context.Context, members []*member) (lasting []difference, whyIncomplete error) {
	if len(members) < 2 {
		return nil, nil
	}

	var samples []*sample
	for _, m := range members {
		samples = append(samples, &sample{member: m, status: m.status.Value})
	}
	whyIncomplete = c.addFingerprints(ctx, samples)
	lasting = differencesAmong(samples)

	for look := 1; look < looksAtADifference && len(lasting) > 0; look++ {
		sleep.For(ctx, pauseBetweenLooks)

		// A look that has failed refutes no difference.
		samples, err := c.sampleAgain(ctx, members)
		if err != nil {
			continue
		}
		if err = c.addFingerprints(ctx, samples); err != nil && whyIncomplete == nil {
			continue
		}

		present := differencesAmong(samples)
		lasting = slices.DeleteFunc(lasting, func(earlier difference) bool {
			return !slices.ContainsFunc(present, func(d difference) bool { return d.isBetween(earlier.firstID, earlier.secondID) })
		})
	}
	return lasting, whyIncomplete
}

func (c *cluster) sampleAgain(ctx context.Context, members []*member) ([]*sample, error) {
	samples := make([]*sample, len(members))
	failures := make([]error, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() {
			samples[i] = &sample{member: m}
			samples[i].status, failures[i] = c.queries.status(ctx, m.url)
		})
	}
	asking.Wait()
	return samples, errors.Join(failures...)
}

// addFingerprints describes each voter's data at the highest revision that all have reached. That works in a busy
// cluster too, whose members are hardly ever seen at the same index. A learner answers no such query.
func (c *cluster) addFingerprints(ctx context.Context, samples []*sample) error {
	voters := slices.DeleteFunc(slices.Clone(samples), func(s *sample) bool { return s.status.GetIsLearner() })
	if len(voters) < 2 {
		return nil
	}

	commonRevision := voters[0].revision()
	areAtOneIndex := true
	canHash := true
	for _, voter := range voters {
		commonRevision = min(commonRevision, voter.revision())
		areAtOneIndex = areAtOneIndex && voter.status.GetRaftAppliedIndex() == voters[0].status.GetRaftAppliedIndex()

		// Versions differ in what a compaction leaves behind, and so in their hashes.
		hasSameVersion := voter.status.GetVersion() == voters[0].status.GetVersion()
		canHash = canHash && hasSameVersion && voter.status.GetDbSizeInUse() <= largestHashedDatabase
	}

	addFingerprint := func(voter *sample) error {
		if canHash {
			return c.addHash(ctx, voter, commonRevision)
		}
		// At one index, the revisions themselves tell as much as the latest change would. Revision 1 has changed nothing.
		return c.addCountAndChange(ctx, voter, commonRevision, !areAtOneIndex && commonRevision > 1)
	}

	failures := make([]error, len(voters))
	var asking sync.WaitGroup
	for i, voter := range voters {
		asking.Go(func() { failures[i] = addFingerprint(voter) })
	}
	asking.Wait()

	if at := slices.IndexFunc(failures, func(err error) bool { return err != nil }); at >= 0 {
		return failures[at]
	}
	if slices.ContainsFunc(voters, func(voter *sample) bool { return voter.basis != voters[0].basis }) {
		return errors.New("a compaction has come between their answers")
	}
	return nil
}

func (c *cluster) addHash(ctx context.Context, s *sample, revision int64) error {
	answer, err := c.queries.hash(ctx, s.member.url, revision)
	if err != nil {
		return err
	}

	s.fingerprint = strconv.FormatUint(uint64(answer.GetHash()), 16)
	s.basis = fmt.Sprintf("the hash since revision %d", answer.GetCompactRevision())
	return nil
}

// addCountAndChange reads no values. A member counts its keys in an index that it has in memory.
func (c *cluster) addCountAndChange(ctx context.Context, s *sample, revision int64, needsChange bool) error {
	counted, err := c.queries.countKeys(ctx, s.member.url, revision)
	if err != nil {
		return err
	}

	var changed *mvccpb.KeyValue
	if needsChange {
		if changed, err = c.queries.changeAt(ctx, s.member.url, revision); err != nil {
			return err
		}
	}

	s.fingerprint = fmt.Sprintf("%d %q %d %d", counted.GetCount(), changed.GetKey(), changed.GetCreateRevision(), changed.GetVersion())
	s.basis = "the count and the change"
	return nil
}

func differencesAmong(samples []*sample) []difference {
	var differences []difference
	for i, first := range samples {
		for _, second := range samples[i+1:] {
			found := difference{firstID: first.member.id, secondID: second.member.id}
			switch {
			case first.basis == second.basis && first.fingerprint != second.fingerprint:
				found.evidence = "their keys differ at the same revision"
			case first.isBehind(second) || second.isBehind(first):
				found.evidence = "their revisions differ at the same index"
			default:
				continue
			}
			differences = append(differences, found)
		}
	}
	return differences
}

// checkCopiesAgree refuses every stop while members differ, also that of a member which is down or skipped. Any
// member that returns may get the data of the wrong one.
func (s *snapshot) checkCopiesAgree(compared *comparison) error {
	if len(compared.differences) == 0 {
		return nil
	}
	const saveFirst = "save each member's data with `etcdctl snapshot save`, and compare their keys"
	const rebuild = "with `etcdctl member remove`, delete its data directory, and add it again with `etcdctl member add`"
	first := compared.differences[0]

	// A member is odd if it differs from more than half of the others.
	var odd, usual []string
	for _, id := range compared.memberIDs {
		disagreements := 0
		for _, d := range compared.differences {
			if d.firstID == id || d.secondID == id {
				disagreements++
			}
		}

		if 2*disagreements > len(compared.memberIDs)-1 {
			odd = append(odd, s.nameOf(s.byID(id)))
		} else {
			usual = append(usual, s.nameOf(s.byID(id)))
		}
	}

	if len(odd) == 0 || len(usual) <= len(odd) {
		reason := fmt.Sprintf("%s has other data than %s: %s", s.nameOf(s.byID(first.firstID)), s.nameOf(s.byID(first.secondID)), first.evidence)
		return system.Refuse(reason, "no majority shows which copy is right, so "+saveFirst+". Then take the wrong member out "+rebuild)
	}

	reason := fmt.Sprintf("%s has other data than %s: %s", odd[0], strings.Join(usual, " and "), first.evidence)
	return system.Refuse(reason, fmt.Sprintf("%s is the odd one, but may have writes that the others lack, so %s. Then take %[1]s out %[3]s",
		odd[0], saveFirst, rebuild))
}

// copyQueries are the queries that show whether two members have the same data.
type copyQueries interface {
	// hash returns a checksum of all keys and values up to a revision. The member reads its whole database for that.
	hash(ctx context.Context, url string, revision int64) (*pb.HashKVResponse, error)
	// changeAt returns the first key that a revision has changed, without its value.
	changeAt(ctx context.Context, url string, revision int64) (*mvccpb.KeyValue, error)
}

func (c *client) hash(ctx context.Context, url string, revision int64) (answer *pb.HashKVResponse, _ error) {
	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) (err error) {
		answer, err = pb.NewMaintenanceClient(conn).HashKV(ctx, &pb.HashKVRequest{Revision: revision})
		return err
	})
	return answer, err
}

func (c *client) changeAt(ctx context.Context, url string, revision int64) (changed *mvccpb.KeyValue, _ error) {
	allKeys := &pb.WatchCreateRequest{Key: []byte{0}, RangeEnd: []byte{0}, StartRevision: revision}

	err := c.callMember(ctx, url, func(ctx context.Context, conn *grpc.ClientConn) error {
		watch, err := pb.NewWatchClient(conn).Watch(ctx, grpc.MaxCallRecvMsgSize(math.MaxInt32))
		if err != nil {
			return err
		}
		if err = watch.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: allKeys}}); err != nil {
			return err
		}

		changed, err = receiveFirstChange(watch)
		return err
	})
	return changed, err
}

func receiveFirstChange(watch pb.Watch_WatchClient) (*mvccpb.KeyValue, error) {
	for {
		answer, err := watch.Recv()
		if err != nil {
			return nil, err
		}
		if answer.GetCompactRevision() != 0 {
			return nil, errors.New("the revision has just been compacted")
		}
		if answer.GetCanceled() {
			return nil, errors.New("etcd has refused a watch of all keys: " + answer.GetCancelReason())
		}

		if events := answer.GetEvents(); len(events) > 0 {
			changed := events[0].GetKv()
			return &mvccpb.KeyValue{Key: changed.GetKey(), CreateRevision: changed.GetCreateRevision(), Version: changed.GetVersion()}, nil
		}
	}
}
