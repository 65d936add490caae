package etcd

import (
	"context"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"tidal/node/internal/rows/kv"
)

const watchMethod = "etcdserverpb.Watch/Watch"

type handler func(context.Context, *call) error

// method is one call of the API.
type method struct {
	name    string   // in gRPC
	paths   []string // at the gateway, below /v3
	rows    bool     // its requests count in the report of a roll
	streams bool
	waits   bool // it may go on for any time after its last request
	open    bool // it needs no certificate, and concerns no table
	serve   handler
}

// lasts reports whether a call must be told to end, because a drain cannot wait for it.
func (m *method) lasts() bool { return m.streams || m.waits }

// methods returns etcd's calls, except those that unknownMethod answers.
func methods() []method {
	rows := func(name string, serve handler, paths ...string) method {
		return method{name: "etcdserverpb." + name, paths: paths, rows: true, serve: serve}
	}
	other := func(name string, serve handler, paths ...string) method {
		return method{name: "etcdserverpb." + name, paths: paths, serve: serve}
	}
	return []method{
		rows("KV/Range", unary((*call).read), "/kv/range"),
		rows("KV/Put", unary((*call).put), "/kv/put"),
		rows("KV/DeleteRange", unary((*call).deleteRange), "/kv/deleterange"),
		rows("KV/Txn", unary((*call).txn), "/kv/txn"),
		rows("KV/Compact", unary((*call).compact), "/kv/compaction"),
		other("KV/RangeStream", instead("read in pages with Range")),

		{name: watchMethod, paths: []string{"/watch"}, rows: true, streams: true, waits: true, serve: serveWatch},

		rows("Lease/LeaseGrant", unary((*call).grant), "/lease/grant"),
		rows("Lease/LeaseRevoke", unary((*call).revoke), "/lease/revoke", "/kv/lease/revoke"),
		rows("Lease/LeaseTimeToLive", unary((*call).timeToLive), "/lease/timetolive", "/kv/lease/timetolive"),
		rows("Lease/LeaseLeases", unary((*call).leases), "/lease/leases", "/kv/lease/leases"),
		{name: "etcdserverpb.Lease/LeaseKeepAlive", paths: []string{"/lease/keepalive"}, rows: true, streams: true, serve: serveKeepAlive},

		other("Cluster/MemberList", unary((*call).memberList), "/cluster/member/list"),
		other("Cluster/MemberAdd", instead("start tidal serve with cluster.join"), "/cluster/member/add"),
		other("Cluster/MemberRemove", instead("use tidal node remove"), "/cluster/member/remove"),
		other("Cluster/MemberUpdate", instead("restart tidal serve with another node.advertise"), "/cluster/member/update"),
		other("Cluster/MemberPromote", instead("replicas are promoted by themselves; tidal cluster balance shows the progress"), "/cluster/member/promote"),

		other("Maintenance/Status", unary((*call).status), "/maintenance/status"),
		other("Maintenance/Alarm", unary((*call).alarm), "/maintenance/alarm"),
		other("Maintenance/Defragment", unary((*call).defragment), "/maintenance/defragment"),
		other("Maintenance/Hash", instead("use tidal tables check"), "/maintenance/hash"),
		other("Maintenance/HashKV", instead("use tidal tables check"), "/maintenance/hashkv"),
		other("Maintenance/Snapshot", instead("use tidal backup create"), "/maintenance/snapshot"),
		other("Maintenance/MoveLeader", instead("use tidal tables handover"), "/maintenance/transfer-leadership"),
		other("Maintenance/Downgrade", instead("use tidal roll rollback"), "/maintenance/downgrade"),

		other("Auth/Authenticate", unary((*call).authenticate), "/auth/authenticate"),
		other("Auth/AuthStatus", unary((*call).authStatus), "/auth/status"),

		{name: "v3lockpb.Lock/Lock", paths: []string{"/lock/lock"}, rows: true, waits: true, serve: unary((*call).lock)},
		{name: "v3lockpb.Lock/Unlock", paths: []string{"/lock/unlock"}, rows: true, serve: unary((*call).unlock)},

		{name: "v3electionpb.Election/Campaign", paths: []string{"/election/campaign"}, rows: true, waits: true, serve: unary((*call).campaign)},
		{name: "v3electionpb.Election/Proclaim", paths: []string{"/election/proclaim"}, rows: true, serve: unary((*call).proclaim)},
		{name: "v3electionpb.Election/Leader", paths: []string{"/election/leader"}, rows: true, serve: unary((*call).leader)},
		{name: "v3electionpb.Election/Observe", paths: []string{"/election/observe"}, rows: true, streams: true, waits: true, serve: serveObserve},
		{name: "v3electionpb.Election/Resign", paths: []string{"/election/resign"}, rows: true, serve: unary((*call).resign)},

		{name: "grpc.health.v1.Health/Check", open: true, serve: unary((*call).checkHealth)},
		{name: "grpc.health.v1.Health/Watch", open: true, streams: true, waits: true, serve: serveHealth},
	}
}

// method returns the method with a gRPC name.
func (s *Service) method(name string) *method {
	if m := s.byName[name]; m != nil {
		return m
	}
	return unknownMethod(name)
}

// unknownMethod returns the answer to a gRPC name or a gateway path that methods does not list.
func unknownMethod(name string) *method {
	advice := "tidal has etcd's services KV, Watch, Lease, Lock and Election, and its calls MemberList, Status and Alarm"
	if strings.HasPrefix(name, "/etcdserverpb.Auth/") || strings.HasPrefix(name, "/auth/") {
		advice = "clients are identified by their certificates; use tidal certs issue and tidal access grant"
	}
	return &method{name: "unknown", serve: instead(advice)}
}

// instead returns the handler of a call that tidal does not have.
func instead(advice string) handler {
	err := status.Error(codes.Unimplemented, "tidal does not have this call: "+advice)
	return func(context.Context, *call) error { return err }
}

const (
	// readyService is the name under which gRPC's health service reports what /readyz does. Without a name it reports,
	// as at etcd, only that the node takes calls: a probe that restarts nodes must not do so for a lost quorum.
	readyService = "ready"
	healthPoll   = time.Second
)

func (s *Service) health(service string) healthpb.HealthCheckResponse_ServingStatus {
	switch {
	case service != "" && service != readyService:
		return healthpb.HealthCheckResponse_SERVICE_UNKNOWN
	case service == readyService && !s.o.Ready():
		return healthpb.HealthCheckResponse_NOT_SERVING
	}
	return healthpb.HealthCheckResponse_SERVING
}

func (c *call) checkHealth(_ context.Context, req *healthpb.HealthCheckRequest) (*healthpb.HealthCheckResponse, error) {
	now := c.s.health(req.GetService())
	if now == healthpb.HealthCheckResponse_SERVICE_UNKNOWN {
		return nil, status.Error(codes.NotFound, "unknown service")
	}
	return &healthpb.HealthCheckResponse{Status: now}, nil
}

// serveHealth sends the status of a service, and then its changes.
func serveHealth(ctx context.Context, c *call) error {
	var req healthpb.HealthCheckRequest
	var body kv.Body
	defer body.Release()
	if err := c.receiveOne(ctx, &req, &body); err != nil {
		return err
	}
	var poll <-chan time.Time
	if req.GetService() == readyService {
		poll = time.Tick(healthPoll)
	}
	for sent := healthpb.HealthCheckResponse_UNKNOWN; ; {
		if now := c.s.health(req.GetService()); now != sent {
			if err := c.send(ctx, &healthpb.HealthCheckResponse{Status: now}, nil); err != nil {
				return err
			}
			sent = now
		}
		select {
		case <-poll:
		case <-c.ending:
			return errStopping
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
