package etcd_test

// This file has the damages of etcd that a healthy quorum hides, and the busy cluster that must not be taken for one.

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/kit/sleep"
)

// etcdDivergence is a member whose database lacks the test's earlier writes.
type etcdDivergence struct {
	member *foreign.Service
	// startCount is the number of all members' starts at the time of the damage.
	startCount int
}

func (e *damageableEtcd) countStarts() int {
	count := 0
	for _, member := range e.All {
		count += member.Starts()
	}

	return count
}

// isExcusedFromLedger reports whether a member may lack writes, because it was damaged and no roll has been permitted since.
func (e *damageableEtcd) isExcusedFromLedger(member *foreign.Service) bool {
	divergence := e.divergence.Load()
	return divergence != nil && divergence.member == member && divergence.startCount == e.countStarts()
}

// divergeMember renames keys in the file of one member, as a bad disk might. Its revision and its index stay the same.
func (e *damageableEtcd) divergeMember(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	// The ledger may be empty so far.
	e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
		_, err := pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: []byte(etcdLedgerPrefix + "0"), Value: []byte("0")})
		return err
	})
	damaged.AwaitServers(t, e.checkVotersAnswer)

	member := e.drawListedVoter(t, random)
	e.setup.Mistakes.ForcingFlags = []string{"--allow-unavailable"}

	// The prefix follows its length, which tells a key from the range in a role's rights.
	renameKeys := func(from, to string) {
		member.Stop()
		path := filepath.Join(e.Dir, member.ID, "member", "snap", "db")
		database, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}

		for digits := 1; digits <= 6; digits++ {
			length := string(rune(len(from) + digits))
			database = bytes.ReplaceAll(database, []byte(length+from), []byte(length+to))
		}
		foreign.WriteFile(t, path, string(database), 0o600)

		e.setup.Supervisor.ReviveAll(t)
		e.divergence.Store(&etcdDivergence{member: member, startCount: e.countStarts()})
		damaged.AwaitServers(t, e.checkVotersAnswer)
	}

	renameKeys(etcdLedgerPrefix, strings.ToUpper(etcdLedgerPrefix))

	return func() {
		renameKeys(strings.ToUpper(etcdLedgerPrefix), etcdLedgerPrefix)
		e.divergence.Store(nil)
	}
}

// recoverAndLeaveFlag recovers the cluster from its first member, and leaves --force-new-cluster on that member.
func (e *damageableEtcd) recoverAndLeaveFlag(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	// The survivor stops gracefully. After a kill, its database can have writes that its log does not yet call committed.
	// The flag drops those from the log, so the new members would never get them, and the copies would differ.
	survivor := e.voters[0]
	survivor.Stop()
	for _, member := range e.voters[1:] {
		member.Process().Kill()
	}

	usualCommandLine := survivor.Argv
	survivor.Argv = append(slices.Clone(usualCommandLine), "--force-new-cluster")
	if err := survivor.Start(); err != nil {
		t.Fatal(err)
	}

	for count := 2; count <= len(e.voters); count++ {
		member := e.voters[count-1]
		settings := e.memberSettings(member, e.voters[:count])
		settings.Joins = true
		if err := os.RemoveAll(settings.Data); err != nil {
			t.Fatal(err)
		}

		e.addMember(t, &pb.MemberAddRequest{PeerURLs: []string{e.peerURLOf(member)}})
		member.Argv = e.commandLine(settings)

		// A new member exits if it asks one that has not applied the addition yet.
		damaged.AwaitServers(t, func() error {
			if member.PID() == 0 {
				return errors.Join(member.Start(), errors.New("the member has just been started"))
			}
			return e.checkMetric(member, "etcd_server_has_leader 1")
		})
	}
	damaged.AwaitServers(t, e.checkVotersAnswer)

	e.setup.Mistakes.ForcingFlags = []string{"--allow-unavailable"}

	// This is the way on that the refusal names.
	return func() {
		survivor.Stop()
		survivor.Argv = usualCommandLine
		e.setup.Supervisor.ReviveAll(t)
	}
}

// Release 0.7.0 asks only whether the members serve. So it rolls a cluster in which one lacks acknowledged writes, and
// restarts a member that then expels the others.
func TestControlDetectsHiddenDamageOfEtcdWithRollOfRelease(t *testing.T) {
	tier.SkipBelow(t, tier.Soak)
	release := rig.Foreign(t, "tidal-0.7.0")
	t.Parallel()

	hazards := etcdHazards(newestEtcd(t))
	for _, damageName := range []string{"member-diverged", "force-new-cluster-left"} {
		t.Run(damageName, func(t *testing.T) {
			t.Parallel()

			cluster := hazards.Start(t, etcdLayout{voterCount: 3})
			judge := damaged.NewJudge(t, cluster, release)
			judge.Operator.RollBinary = release
			if err := judge.Ledger.AwaitWrite(damaged.OutageLimit); err != nil {
				t.Fatal(err)
			}

			drawn := damaged.Case{DamageName: damageName, IsUnderWrites: true}
			err := judge.CheckCase(t, drawn, hazards.BindDamage(t, drawn, cluster))
			if !errors.Is(err, damaged.ErrUnsafeStop) {
				t.Fatalf("the test has not detected an unsafe stop; its result is: %v", err)
			}

			t.Logf("detected: %v", err)
		})
	}
}

// The first half of the looks compares hashes. The database is then too large for that, so the second half compares
// single changes.
func TestBusyEtcdRaisesNoFalseAlarm(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	t.Parallel()
	const looksAtEachSize = 50

	for _, version := range []etcdVersion{oldestEtcd(t), newestEtcd(t)} {
		cluster := version.start(t, etcdLayout{voterCount: 3})
		judge := damaged.NewJudge(t, cluster, rig.Binary(t))
		if err := judge.CheckHealthyClusterIsAccepted(t); err != nil {
			t.Fatal(err)
		}

		stopLoad := cluster.churnInBackground(t)
		for look := range 2 * looksAtEachSize {
			if look == looksAtEachSize {
				cluster.storeMebibytes(t, 40)
			}

			if permitted, answers := judge.Operator.NodesThatMayStop(t); len(permitted) != len(cluster.voters) {
				t.Errorf("look %d at %s:\n%s", look+1, filepath.Base(version.program), answers)
			}
		}
		t.Logf("%d changes were made beside %d looks", stopLoad(), 2*looksAtEachSize)
	}
}

func (e *damageableEtcd) storeMebibytes(t *testing.T, count int) {
	t.Helper()

	for number := range count {
		e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
			_, err := pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: fmt.Append(nil, "ballast/", number), Value: make([]byte, 1<<20)})
			return err
		})
	}
}

// churnInBackground writes, deletes and compacts through all voters, and lets leases expire. stop counts the changes.
func (e *damageableEtcd) churnInBackground(t *testing.T) (stop func() int64) {
	t.Helper()

	ctx, cancel := context.WithCancel(t.Context())
	var changes atomic.Int64
	var clients sync.WaitGroup

	// Each request has a connection of its own, and uses it until its time is over.
	churn := func(ctx context.Context, connection *grpc.ClientConn) error {
		keys := pb.NewKVClient(connection)
		lease, err := pb.NewLeaseClient(connection).LeaseGrant(ctx, &pb.LeaseGrantRequest{TTL: 2})

		for err == nil {
			change := changes.Add(1)
			key := fmt.Append(nil, "churn/", change%499)
			if change%3 == 0 {
				_, err = keys.DeleteRange(ctx, &pb.DeleteRangeRequest{Key: key})
			} else {
				_, err = keys.Put(ctx, &pb.PutRequest{Key: key, Value: key, Lease: lease.GetID() * (change % 2)})
			}
		}
		return err
	}

	compact := func(ctx context.Context, connection *grpc.ClientConn) error {
		latest, err := pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte("churn")})
		if err != nil {
			return err
		}

		_, err = pb.NewKVClient(connection).Compact(ctx, &pb.CompactionRequest{Revision: latest.GetHeader().GetRevision()})
		return err
	}

	// A request may fail, for example because its lease has expired. The next one begins anew.
	for _, voter := range slices.Concat(e.voters, e.voters) {
		clients.Go(func() {
			for sleep.For(ctx, time.Millisecond) {
				_ = e.askMember(voter, churn)
			}
		})
	}
	clients.Go(func() {
		for sleep.For(ctx, 500*time.Millisecond) {
			_ = e.askCluster(compact)
		}
	})

	return func() int64 {
		cancel()
		clients.Wait()
		return changes.Load()
	}
}
