package etcd_test

// This file starts an etcd cluster in a drawn layout, and talks to its members.

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.etcd.io/etcd/api/v3/authpb"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/damaged"
	"tidal/cmd/tidal/e2e/harness/foreign/serverconfig"
	"tidal/cmd/tidal/e2e/harness/rig"
)

const (
	// etcdPassword is that of the user root, and of the application's user, which may use only the ledger.
	etcdPassword        = "password-of-etcd"
	etcdApplicationUser = "application"

	// etcdLedgerPrefix begins the keys of the test's own writes. etcdLedgerEnd is the first key after all of them.
	etcdLedgerPrefix = "ledger/"
	etcdLedgerEnd    = "ledger0"

	// fewestListedMembers is the smallest number of nodes that a recipe for etcd may have.
	fewestListedMembers = 3
)

// etcdVersion is an installed version of etcd.
type etcdVersion struct {
	program             string
	canSeparateHTTPPort bool
}

func oldestEtcd(t *testing.T) etcdVersion {
	t.Helper()
	return etcdVersion{program: rig.Foreign(t, "etcd-3.4")}
}

func newestEtcd(t *testing.T) etcdVersion {
	t.Helper()
	return etcdVersion{program: rig.Foreign(t, "etcd"), canSeparateHTTPPort: true}
}

// etcdLayout describes a healthy cluster and its recipe.
type etcdLayout struct {
	voterCount           int
	hasLearner           bool
	hasPassword          bool
	hasTLS               bool
	hasSeparateHTTPPort  bool
	listsOnlyThreeVoters bool
}

func (v etcdVersion) drawLayout(random *rand.Rand) etcdLayout {
	return etcdLayout{
		voterCount:           damaged.DrawOneOf(random, 3, 5),
		hasLearner:           damaged.DrawOneOf(random, true, false, false),
		hasPassword:          damaged.DrawOneOf(random, true, false),
		hasTLS:               damaged.DrawOneOf(random, true, false),
		hasSeparateHTTPPort:  damaged.DrawOneOf(random, v.canSeparateHTTPPort, false),
		listsOnlyThreeVoters: damaged.DrawOneOf(random, true, false, false),
	}
}

// damageableEtcd is a running etcd cluster.
type damageableEtcd struct {
	*foreign.Services

	version etcdVersion
	layout  etcdLayout
	voters  []*foreign.Service
	setup   *damaged.OperatorSetup

	clientPort, peerPort, httpPort string

	// demandsPassword is set once authentication is enabled.
	demandsPassword bool

	// strayMember has become a cluster of its own, so the test's client avoids it. It is usually nil.
	strayMember atomic.Pointer[foreign.Service]

	// divergence is usually nil.
	divergence atomic.Pointer[etcdDivergence]

	// failedRequests moves the test's client on to the next voter after each failure.
	failedRequests atomic.Int64
}

// etcdRequest is a request of the test to one member.
type etcdRequest func(ctx context.Context, connection *grpc.ClientConn) error

func (v etcdVersion) start(t *testing.T, layout etcdLayout) *damageableEtcd {
	t.Helper()

	memberCount := layout.voterCount
	if layout.hasLearner {
		memberCount++
	}

	ports := foreign.ReservePorts(t, 3)
	cluster := &damageableEtcd{
		Services:   foreign.NewServices(t, memberCount),
		version:    v,
		layout:     layout,
		clientPort: ports[0],
		peerPort:   ports[1],
		httpPort:   ports[0],
	}
	cluster.voters = cluster.All[:layout.voterCount]
	if layout.hasSeparateHTTPPort {
		cluster.httpPort = ports[2]
	}

	for _, voter := range cluster.voters {
		member := cluster.memberSettings(voter, cluster.voters)
		cluster.Launch(t, voter, cluster.commandLine(member)...)
	}
	damaged.AwaitServers(t, cluster.checkVotersAnswer)

	if layout.hasLearner {
		cluster.launchLearner(t, cluster.All[layout.voterCount])
	}

	if layout.hasPassword {
		cluster.enableAuthentication(t)
	}

	// A graceful stop of the last members would wait for a quorum that is gone.
	t.Cleanup(func() {
		for _, member := range cluster.All {
			member.Process().Kill()
		}
	})

	cluster.setup = cluster.describeForOperator(t)
	return cluster
}

func (e *damageableEtcd) urlOf(member *foreign.Service, port string) string {
	if e.layout.hasTLS {
		return "https://" + net.JoinHostPort(member.Host, port)
	}

	return "http://" + net.JoinHostPort(member.Host, port)
}

// memberSettings returns the settings of a member that begins with some known members, which include itself.
func (e *damageableEtcd) memberSettings(member *foreign.Service, knownMembers []*foreign.Service) serverconfig.Etcd {
	settings := serverconfig.Etcd{
		Name:      member.ID,
		Data:      filepath.Join(e.Dir, member.ID),
		ClientURL: e.urlOf(member, e.clientPort),
		PeerURL:   e.peerURLOf(member),
		TLS:       harness.Certs(e.Certs).Node(member.ID),
	}

	for _, known := range knownMembers {
		settings.Members = append(settings.Members, known.ID+"="+e.peerURLOf(known))
	}

	if e.layout.hasSeparateHTTPPort {
		settings.HTTPURL = e.urlOf(member, e.httpPort)
	}

	return settings
}

// peerURLOf never has TLS, because only the clients' side matters to a roll.
func (e *damageableEtcd) peerURLOf(member *foreign.Service) string {
	return "http://" + net.JoinHostPort(member.Host, e.peerPort)
}

func (e *damageableEtcd) commandLine(settings serverconfig.Etcd) []string {
	// The test's client logs in for each request, so the check of a password must be cheap.
	return append([]string{e.version.program, "--bcrypt-cost=4"}, settings.Args()...)
}

func (e *damageableEtcd) launchLearner(t *testing.T, learner *foreign.Service) {
	t.Helper()

	e.addMember(t, &pb.MemberAddRequest{PeerURLs: []string{e.peerURLOf(learner)}, IsLearner: true})

	// The learner exits if it asks a voter that has not applied the addition yet.
	damaged.AwaitServers(t, e.checkVotersAnswer)

	settings := e.memberSettings(learner, e.All)
	settings.Joins = true
	e.Launch(t, learner, e.commandLine(settings)...)
}

// addMember returns the id of the new member. It retries, because etcd admits none in the seconds after a member's start.
func (e *damageableEtcd) addMember(t *testing.T, addition *pb.MemberAddRequest) (id uint64) {
	t.Helper()

	e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
		added, err := pb.NewClusterClient(connection).MemberAdd(ctx, addition)
		id = added.GetMember().GetID()
		return err
	})

	return id
}

func (e *damageableEtcd) enableAuthentication(t *testing.T) {
	t.Helper()

	e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
		_, err := pb.NewAuthClient(connection).RoleAdd(ctx, &pb.AuthRoleAddRequest{Name: etcdApplicationUser})
		return err
	})

	e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
		ledger := &authpb.Permission{PermType: authpb.Permission_READWRITE, Key: []byte(etcdLedgerPrefix), RangeEnd: []byte(etcdLedgerEnd)}
		_, err := pb.NewAuthClient(connection).RoleGrantPermission(ctx, &pb.AuthRoleGrantPermissionRequest{Name: etcdApplicationUser, Perm: ledger})
		return err
	})

	for _, user := range []string{"root", etcdApplicationUser} {
		e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
			_, err := pb.NewAuthClient(connection).UserAdd(ctx, &pb.AuthUserAddRequest{Name: user, Password: etcdPassword})
			return err
		})

		e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
			_, err := pb.NewAuthClient(connection).UserGrantRole(ctx, &pb.AuthUserGrantRoleRequest{User: user, Role: user})
			return err
		})
	}

	e.awaitRequest(t, func(ctx context.Context, connection *grpc.ClientConn) error {
		_, err := pb.NewAuthClient(connection).AuthEnable(ctx, &pb.AuthEnableRequest{})
		return err
	})

	e.demandsPassword = true
}

func (e *damageableEtcd) describeForOperator(t *testing.T) *damaged.OperatorSetup {
	t.Helper()

	setup := &damaged.OperatorSetup{
		Dir:         e.Dir,
		Profile:     "etcd",
		ListedNodes: e.All,
		InitFlags:   []string{"--set", "port=" + e.clientPort},
		Supervisor:  damaged.NewSupervisor(t, e.All),
	}

	if e.layout.listsOnlyThreeVoters {
		setup.ListedNodes = e.voters[:fewestListedMembers]
		setup.LacksMembers = true
	}

	if e.layout.hasSeparateHTTPPort {
		setup.InitFlags = append(setup.InitFlags, "--set", "http_port="+e.httpPort)
	}

	if e.layout.hasTLS {
		setup.InitFlags = append(setup.InitFlags, harness.Certs(e.Certs).Client("admin").Flags()...)
	}

	if e.layout.hasPassword {
		setup.Passwords = []string{"ETCDCTL_USER=root:" + etcdPassword}
	}

	return setup
}

func (e *damageableEtcd) OperatorSetup() *damaged.OperatorSetup { return e.setup }

// askMember sends a request to one member, on a connection of its own.
func (e *damageableEtcd) askMember(member *foreign.Service, request etcdRequest) error {
	security := insecure.NewCredentials()
	if e.layout.hasTLS {
		security = credentials.NewTLS(e.TLS)
	}

	address := net.JoinHostPort(member.Host, e.clientPort)
	connection, err := grpc.NewClient(address, grpc.WithTransportCredentials(security), grpc.WithNoProxy())
	if err != nil {
		return err
	}
	defer connection.Close()

	ctx, cancel := context.WithTimeout(context.Background(), damaged.RequestLimit)
	defer cancel()

	return e.asUser("root", request)(ctx, connection)
}

// asUser returns a request that logs in first, if the cluster demands that. It replaces an earlier login.
func (e *damageableEtcd) asUser(user string, request etcdRequest) etcdRequest {
	if !e.demandsPassword {
		return request
	}

	return func(ctx context.Context, connection *grpc.ClientConn) error {
		login, err := pb.NewAuthClient(connection).Authenticate(ctx, &pb.AuthenticateRequest{Name: user, Password: etcdPassword})
		if err != nil {
			return err
		}

		return request(metadata.NewOutgoingContext(ctx, metadata.Pairs("token", login.GetToken())), connection)
	}
}

// realVoters returns the voters without the one that has become a cluster of its own.
func (e *damageableEtcd) realVoters() []*foreign.Service {
	stray := e.strayMember.Load()

	return slices.DeleteFunc(slices.Clone(e.voters), func(voter *foreign.Service) bool { return voter == stray })
}

// askCluster sends a request to one voter, and stays with that voter until a request fails.
func (e *damageableEtcd) askCluster(request etcdRequest) error {
	voters := e.realVoters()
	failedBefore := e.failedRequests.Load()
	voter := voters[int(failedBefore)%len(voters)]

	if err := e.askMember(voter, request); err != nil {
		// Of several requests that fail side by side, only the first moves on. Otherwise they could skip the healthy voters.
		e.failedRequests.CompareAndSwap(failedBefore, failedBefore+1)
		return fmt.Errorf("member %s: %w", voter.ID, err)
	}

	return nil
}

func (e *damageableEtcd) awaitRequest(t *testing.T, request etcdRequest) {
	t.Helper()
	damaged.AwaitServers(t, func() error { return e.askCluster(request) })
}

func (e *damageableEtcd) StoreNumber(number int) error {
	return e.askCluster(e.asUser(etcdApplicationUser, func(ctx context.Context, connection *grpc.ClientConn) error {
		text := strconv.Itoa(number)
		_, err := pb.NewKVClient(connection).Put(ctx, &pb.PutRequest{Key: []byte(etcdLedgerPrefix + text), Value: []byte(text)})
		return err
	}))
}

// StoredNumbers returns the numbers that every voter has, as far as the voters answer.
func (e *damageableEtcd) StoredNumbers() ([]int, error) {
	voters := slices.DeleteFunc(e.realVoters(), e.isExcusedFromLedger)
	copies := make([][]int, len(voters))
	failures := make([]error, len(voters))

	var asking sync.WaitGroup
	for index, voter := range voters {
		asking.Go(func() { copies[index], failures[index] = e.numbersOn(voter) })
	}
	asking.Wait()

	first := slices.Index(failures, nil)
	if first < 0 {
		return nil, errors.Join(failures...)
	}

	everywhere := slices.Clone(copies[first])
	for index, numbers := range copies {
		if failures[index] == nil {
			everywhere = slices.DeleteFunc(everywhere, func(number int) bool { return !slices.Contains(numbers, number) })
		}
	}

	return everywhere, nil
}

func (e *damageableEtcd) numbersOn(voter *foreign.Service) ([]int, error) {
	var answer *pb.RangeResponse
	err := e.askMember(voter, e.asUser(etcdApplicationUser, func(ctx context.Context, connection *grpc.ClientConn) error {
		var rangeErr error
		answer, rangeErr = pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte(etcdLedgerPrefix), RangeEnd: []byte(etcdLedgerEnd)})
		return rangeErr
	}))
	if err != nil {
		return nil, err
	}

	var numbers []int
	for _, pair := range answer.GetKvs() {
		number, parseErr := strconv.Atoi(string(pair.GetValue()))
		if parseErr != nil {
			return nil, parseErr
		}

		numbers = append(numbers, number)
	}

	return numbers, nil
}

// checkVotersAnswer demands a linearizable read from each voter, which proves that it has applied all that is committed.
func (e *damageableEtcd) checkVotersAnswer() error {
	read := func(ctx context.Context, connection *grpc.ClientConn) error {
		_, err := pb.NewKVClient(connection).Range(ctx, &pb.RangeRequest{Key: []byte("health")})
		return err
	}

	for _, voter := range e.voters {
		if err := e.askMember(voter, read); err != nil {
			return fmt.Errorf("member %s: %w", voter.ID, err)
		}
	}

	return nil
}

// checkMetric demands a line in a member's metrics, which need no password and which a learner serves too.
func (e *damageableEtcd) checkMetric(member *foreign.Service, line string) error {
	transport := &http.Transport{TLSClientConfig: e.TLS.Clone(), DisableKeepAlives: true}
	client := &http.Client{Transport: transport, Timeout: damaged.RequestLimit}

	response, err := client.Get(e.urlOf(member, e.httpPort) + "/metrics")
	if err != nil {
		return err
	}
	defer response.Body.Close()

	metrics, err := io.ReadAll(response.Body)
	if err != nil {
		return err
	}

	if !strings.Contains(string(metrics), "\n"+line+"\n") {
		return fmt.Errorf("the metrics of member %s lack %q", member.ID, line)
	}

	return nil
}

func (e *damageableEtcd) checkLeads(member *foreign.Service) error {
	return e.checkMetric(member, "etcd_server_is_leader 1")
}

func (e *damageableEtcd) CheckHealth() error {
	problems := []error{e.checkVotersAnswer()}
	for _, member := range e.All {
		problems = append(problems, e.checkMetric(member, "etcd_server_has_leader 1"))
	}

	return errors.Join(problems...)
}

func (e *damageableEtcd) DangerousNodes() []*foreign.Service {
	for _, voter := range e.realVoters() {
		if e.checkLeads(voter) == nil {
			return []*foreign.Service{voter}
		}
	}

	return nil
}
