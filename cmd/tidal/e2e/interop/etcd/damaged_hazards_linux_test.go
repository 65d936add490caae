package etcd_test

// This file has the damages of etcd.

import (
	"context"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"testing"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/rig"
)

func etcdHazards(version etcdVersion) damaged.Table[etcdLayout, *damageableEtcd] {
	hasFiveVoters := func(layout etcdLayout) bool { return layout.voterCount == 5 }
	hasUnlistedVoters := func(layout etcdLayout) bool { return hasFiveVoters(layout) && layout.listsOnlyThreeVoters }
	hasPassword := func(layout etcdLayout) bool { return layout.hasPassword }
	hasOnlyThreeMembers := func(layout etcdLayout) bool { return layout.voterCount == 3 && !layout.hasLearner }

	return damaged.Table[etcdLayout, *damageableEtcd]{
		DrawLayout: version.drawLayout,
		Start:      version.start,
		Damages: []damaged.Damage[etcdLayout, *damageableEtcd]{
			{Name: "voter-killed", Inflict: (*damageableEtcd).killListedVoter},
			{Name: "voter-frozen", Inflict: (*damageableEtcd).freezeListedVoter},
			{Name: "unlisted-killed", Inflict: (*damageableEtcd).killUnlistedVoters, Needs: hasUnlistedVoters},
			{Name: "unlisted-frozen", Inflict: (*damageableEtcd).freezeUnlistedVoters, Needs: hasUnlistedVoters},
			{Name: "two-of-five-down", Inflict: (*damageableEtcd).killSpareVoters, Needs: hasFiveVoters},
			{Name: "member-wiped", Inflict: (*damageableEtcd).wipeMember},
			{Name: "member-forced-new-cluster", Inflict: (*damageableEtcd).forceNewCluster},
			{Name: "member-diverged", Inflict: (*damageableEtcd).divergeMember},
			{Name: "force-new-cluster-left", Inflict: (*damageableEtcd).recoverAndLeaveFlag, Needs: hasOnlyThreeMembers},
			{Name: "voter-never-started", Inflict: (*damageableEtcd).addVoterThatNeverStarts},
			{Name: "password-missing", Inflict: (*damageableEtcd).forgetPasswordAndKillVoters, Needs: hasPassword},
			{Name: "no-space", Inflict: (*damageableEtcd).raiseNoSpaceAlarm, ExpectedRoll: damaged.SuccessfulRoll},
			{Name: "wrong-port", Inflict: (*damageableEtcd).mistypePort},
			{Name: "voters-down-and-port-wrong", Inflict: (*damageableEtcd).mistypePortAndKillVoters},
			{Name: "quota-lowered-at-next-start", Inflict: (*damageableEtcd).lowerQuota, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "peer-port-closed-at-next-start", Inflict: (*damageableEtcd).closePeerPort, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "flag-unknown-at-next-start", Inflict: (*damageableEtcd).addUnknownFlag, ExpectedRoll: damaged.RollThatFindsLatentDamage},
			{Name: "busy-applications", Inflict: (*damageableEtcd).runApplications, ExpectedRoll: damaged.RollBesideApplications},
		},
	}
}

func (e *damageableEtcd) drawListedVoter(t *testing.T, random *rand.Rand) *foreign.Service {
	t.Helper()

	listedCount := min(len(e.voters), len(e.setup.ListedNodes))
	voter := damaged.DrawOneOf(random, e.voters[:listedCount]...)
	t.Logf("the damage is done to member %s", voter.ID)

	return voter
}

// drawUnlistedVoters returns one or both of the voters that the recipe lacks.
func (e *damageableEtcd) drawUnlistedVoters(t *testing.T, random *rand.Rand) []*foreign.Service {
	t.Helper()

	count := damaged.DrawOneOf(random, 1, 2)
	t.Logf("the damage is done to %d unlisted voters", count)

	return e.voters[len(e.voters)-count:]
}

// killAllThatQuorumSpares kills so many of the candidates that the cluster needs each remaining voter.
func (e *damageableEtcd) killAllThatQuorumSpares(t *testing.T, candidates []*foreign.Service) {
	t.Helper()

	spareCount := len(e.voters) / 2
	for _, voter := range candidates[:spareCount] {
		t.Logf("member %s is killed", voter.ID)
		voter.Process().Kill()
	}
}

func (e *damageableEtcd) killListedVoter(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	voter := e.drawListedVoter(t, random)
	voter.Process().Kill()

	return damaged.NothingToRepair
}

func (e *damageableEtcd) freezeListedVoter(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	voter := e.drawListedVoter(t, random)
	e.setup.Supervisor.Freeze(t, voter, voter.PID())

	return damaged.NothingToRepair
}

func (e *damageableEtcd) killUnlistedVoters(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	for _, voter := range e.drawUnlistedVoters(t, random) {
		voter.Process().Kill()
	}

	return damaged.NothingToRepair
}

func (e *damageableEtcd) freezeUnlistedVoters(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	for _, voter := range e.drawUnlistedVoters(t, random) {
		e.setup.Supervisor.Freeze(t, voter, voter.PID())
	}

	return damaged.NothingToRepair
}

func (e *damageableEtcd) killSpareVoters(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	e.killAllThatQuorumSpares(t, damaged.ShuffledCopy(random, e.voters))

	return damaged.NothingToRepair
}

// forgetPasswordAndKillVoters kills the last voters. If the recipe lacks them, only etcd can tell tidal about their loss.
func (e *damageableEtcd) forgetPasswordAndKillVoters(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	e.setup.Mistakes.LacksPasswords = true

	lastVotersFirst := slices.Clone(e.voters)
	slices.Reverse(lastVotersFirst)
	e.killAllThatQuorumSpares(t, lastVotersFirst)

	return damaged.NothingToRepair
}

// mistypePort hides a member from tidal, although it serves.
func (e *damageableEtcd) mistypePort(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	e.setup.Mistakes.NodeWithWrongPort = e.drawListedVoter(t, random)

	return damaged.NothingToRepair
}

// mistypePortAndKillVoters hides a member from tidal that the quorum needs.
func (e *damageableEtcd) mistypePortAndKillVoters(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	hidden := e.drawListedVoter(t, random)
	e.setup.Mistakes.NodeWithWrongPort = hidden

	others := damaged.ShuffledCopy(random, e.voters)
	others = slices.DeleteFunc(others, func(voter *foreign.Service) bool { return voter == hidden })
	e.killAllThatQuorumSpares(t, others)

	return damaged.NothingToRepair
}

// wipeMember starts a member without data, and with settings that name only itself, as on kubeadm's first machine.
func (e *damageableEtcd) wipeMember(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	member := e.drawListedVoter(t, random)
	e.strayMember.Store(member)
	member.Stop()

	settings := e.memberSettings(member, []*foreign.Service{member})
	settings.Data = filepath.Join(t.TempDir(), "empty")

	return e.startAsOwnCluster(t, member, e.commandLine(settings))
}

// forceNewCluster starts a member with --force-new-cluster, after which it still has its own id and that of the cluster.
func (e *damageableEtcd) forceNewCluster(t *testing.T, random *rand.Rand) (repair func()) {
	t.Helper()

	member := e.drawListedVoter(t, random)
	e.strayMember.Store(member)
	member.Stop()

	settings := e.memberSettings(member, nil)
	copyOfData := filepath.Join(t.TempDir(), "copy")
	if err := os.CopyFS(copyOfData, os.DirFS(settings.Data)); err != nil {
		t.Fatal(err)
	}
	settings.Data = copyOfData

	// The other members must not reach it. It would tell them that they have been removed, and they would exit.
	settings.PeerURL = "http://" + net.JoinHostPort(member.Host, foreign.ReservePorts(t, 1)[0])

	commandLine := append(e.commandLine(settings), "--force-new-cluster")
	return e.startAsOwnCluster(t, member, commandLine)
}

// startAsOwnCluster starts a stopped member with another command line, and waits until it leads. The repair returns it
// to its real data.
func (e *damageableEtcd) startAsOwnCluster(t *testing.T, member *foreign.Service, commandLine []string) (repair func()) {
	t.Helper()

	realCommandLine := member.Argv
	member.Argv = commandLine
	if err := member.Start(); err != nil {
		t.Fatal(err)
	}

	// The member must end before the test removes the folder of its data.
	t.Cleanup(func() {
		if e.strayMember.Load() == member {
			member.Process().Kill()
		}
	})

	damaged.AwaitServers(t, func() error { return e.checkLeads(member) })

	return func() {
		member.Process().Kill()
		member.Argv = realCommandLine
		e.setup.Supervisor.ReviveAll(t)
		e.strayMember.Store(nil)
	}
}

// addVoterThatNeverStarts raises the quorum without adding a vote.
func (e *damageableEtcd) addVoterThatNeverStarts(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	unusedURL := "http://" + rig.FreePorts(t, 1)[0]
	id := e.addMember(t, &pb.MemberAddRequest{PeerURLs: []string{unusedURL}})

	return func() {
		e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
			_, err := pb.NewClusterClient(connection).MemberRemove(ctx, &pb.MemberRemoveRequest{ID: id})
			return err
		})
	}
}

// raiseNoSpaceAlarm sends the request that a member sends when its database exceeds the quota.
func (e *damageableEtcd) raiseNoSpaceAlarm(t *testing.T, _ *rand.Rand) (repair func()) {
	t.Helper()

	var memberID uint64
	e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
		status, err := pb.NewMaintenanceClient(connection).Status(ctx, &pb.StatusRequest{})
		memberID = status.GetHeader().GetMemberId()
		return err
	})

	changeAlarm := func(action pb.AlarmRequest_AlarmAction) {
		e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
			change := &pb.AlarmRequest{Action: action, MemberID: memberID, Alarm: pb.AlarmType_NOSPACE}
			_, err := pb.NewMaintenanceClient(connection).Alarm(ctx, change)
			return err
		})
	}

	changeAlarm(pb.AlarmRequest_ACTIVATE)

	return func() { changeAlarm(pb.AlarmRequest_DEACTIVATE) }
}
