package etcd

import (
	"context"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

type handler func(context.Context, *call) error

// method is one call of the API.
type method struct {
	name    string   // in gRPC
	paths   []string // at the gateway, below /v3
	rows    bool     // its requests count in the report of a roll
	streams bool
	endless bool // its responses go on after the last request
	serve   handler
}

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

		{name: "etcdserverpb.Watch/Watch", paths: []string{"/watch"}, rows: true, streams: true, endless: true, serve: serveWatch},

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
	}
}

// unknownMethod returns the answer to a gRPC name or a gateway path that methods does not list.
func unknownMethod(name string) *method {
	advice := "tidal has etcd's services KV, Watch and Lease, and its calls MemberList, Status and Alarm"
	for _, service := range []struct{ name, path, advice string }{
		{"/etcdserverpb.Auth/", "/auth/", "clients are identified by their certificates; use tidal certs issue and tidal access grant"},
		{"/v3lockpb.Lock/", "/lock/", "use the client's own locks, such as etcdctl lock"},
		{"/v3electionpb.Election/", "/election/", "use the client's own elections, such as etcdctl elect"},
	} {
		if strings.HasPrefix(name, service.name) || strings.HasPrefix(name, service.path) {
			advice = service.advice
		}
	}
	return &method{name: "unknown", serve: instead(advice)}
}

// instead returns the handler of a call that tidal does not have.
func instead(advice string) handler {
	err := status.Error(codes.Unimplemented, "tidal does not have this call: "+advice)
	return func(context.Context, *call) error { return err }
}
