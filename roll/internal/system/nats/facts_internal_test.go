package nats

import (
	"context"
	"errors"
	"testing"

	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// answerEdit replaces a pattern in the answers to some queries.
type answerEdit struct{ queries, pattern, replacement string }

// These patterns select pages of a, which is the server that restarts.
const (
	varzOfA     = `\.1:\d+/varz`
	healthOfA   = `\.1:\d+/healthz`
	gatewaysOfA = `\.1:\d+/gatewayz`
	leavesOfA   = `\.1:\d+/leafz`
)

// In the recording, the cluster has gateways to and from "west", and a has the leaf node "edge". The account APP has an
// import, a mapping, and the stream ORDERS with the consumer READER.
func TestLossesAfterARestart(t *testing.T) {
	var (
		streamIsGone  = answerEdit{streamsOfA, `"name": "ORDERS"`, `"name": "OTHER"`}
		streamIsShort = answerEdit{streamsOfA, `"last_seq": 10`, `"last_seq": 4`}
		leafIsGone    = answerEdit{leavesOfA, `"leafs"`, `"other"`}
		routesAreGone = answerEdit{`\.1:\d+/routez`, `"routes"`, `"other"`}
		isSingle      = answerEdit{streamsOfA, `"meta_cluster"`, `"other"`}
		startsLater   = answerEdit{varzOfA, `"start": "\d+`, `"start": "2999`}
		isOperated    = answerEdit{varzOfA, `"server_id"`, `"trusted_operators_claim": [{}], $0`}
		oldIsGone     = answerEdit{streamsOfA, `"id": "OLD"`, `"id": "OTHER"`}

		noInboundGateway = answerEdit{"gatewayz", `"inbound_gateways"`, `"other"`}
	)
	inboundGatewayAt := func(page string) answerEdit { return answerEdit{page, `^{`, `{"inbound_gateways": {"west": []},`} }
	const lostStream = "the stream ORDERS in account APP; the consumer READER of stream ORDERS in account APP"

	for name, c := range map[string]struct {
		before, after []answerEdit
		want          string
	}{
		"nothing has changed":    {},
		"no login is needed":     {after: []answerEdit{{varzOfA, `"auth_required": true`, `"x": 0`}}, want: "the demand that clients log in"},
		"a port is gone":         {after: []answerEdit{{varzOfA, `"websocket"`, `"other"`}}, want: "its port for WebSocket"},
		"a setting is new":       {after: []answerEdit{{varzOfA, `"no_tls": true`, `"no_tls": false`}}},
		"the routes are gone":    {after: []answerEdit{routesAreGone}, want: "the route to node b; the route to node c"},
		"the peers are down":     {after: []answerEdit{routesAreGone, {`\.[23]:\d+/varz`, `"server_id"`, `"other"`}}},
		"a gateway is gone":      {after: []answerEdit{{gatewaysOfA, `"outbound_gateways"`, `"other"`}}, want: "the gateway to the cluster west"},
		"a cluster is down":      {after: []answerEdit{{"gatewayz", `"west": `, `"other": `}}},
		"a leaf node is gone":    {after: []answerEdit{leafIsGone}, want: "the leaf node edge of the account APP"},
		"a leaf node has moved":  {after: []answerEdit{leafIsGone, {`\.2:\d+/leafz`, `"leafs": \[`, `$0 {"name": "edge", "account": "APP"}`}}},
		"an import is gone":      {after: []answerEdit{{`\.1:\d+/accountz.*APP`, `"LOGS"`, `"SYS"`}}, want: "an import of the account APP from LOGS"},
		"a mapping is gone":      {after: []answerEdit{{`\.1:\d+/accountz.*APP`, `"mappings"`, `"other"`}}, want: "a subject mapping of the account APP"},
		"an account is gone":     {after: []answerEdit{{`\.1:\d+/accountz$`, `"LOGS"`, `"SYS"`}}, want: "the account LOGS"},
		"an account is removed":  {after: []answerEdit{{`accountz$`, `"LOGS"`, `"SYS"`}}},
		"JetStream is off":       {after: []answerEdit{oldIsGone}, want: "JetStream for the account OLD"},
		"an account loads later": {before: []answerEdit{isOperated}, after: []answerEdit{oldIsGone}},
		"messages are gone":      {after: []answerEdit{streamIsShort}, want: `the stream ORDERS in account APP \(it was at 10, and is at 4 now\)`},
		"a stream is purged":     {after: []answerEdit{{streamsOfA, `"messages": 10`, `"messages": 0`}}},
		"a stream is deleted":    {after: []answerEdit{streamIsGone}},
		"a stream is made anew":  {after: []answerEdit{streamIsShort, {streamsOfA, `"created": "\d+`, `"created": "2999`}}},
		"a stream cannot start":  {after: []answerEdit{streamIsGone, {healthOfA, `"ok"`, `"error"`}}, want: lostStream},

		"a single server has an empty store": {before: []answerEdit{isSingle}, after: []answerEdit{{streamsOfA, `"stream_detail"`, `"other"`}}, want: lostStream + "; .*"},
		"a single server has kept its store": {before: []answerEdit{isSingle}, after: []answerEdit{streamIsGone, startsLater}},

		"no leader confirms a deletion": {after: []answerEdit{streamIsGone, {streamsOfA, `"leader": "[^"]*"`, `"leader": ""`}}, want: lostStream},

		"no gateway comes in": {
			before: []answerEdit{noInboundGateway, inboundGatewayAt(gatewaysOfA)},
			after:  []answerEdit{noInboundGateway},
			want:   "the gateway from the cluster west",
		},
		"a gateway has moved": {
			before: []answerEdit{noInboundGateway, inboundGatewayAt(gatewaysOfA)},
			after:  []answerEdit{noInboundGateway, inboundGatewayAt(`\.2:\d+/gatewayz`)},
		},
		"a hub is out of reach": {
			before: []answerEdit{{leavesOfA, `"is_spoke": false`, `"is_spoke": true`}},
			after:  []answerEdit{leafIsGone, {`\.2:\d+/leafz`, `"leafs": \[`, `$0 {"is_spoke": true, "account": "APP"}`}},
			want:   "a connection to a hub for the account APP",
		},
		"it syncs less often": {
			before: []answerEdit{{"jsz", `"store_dir"`, `"sync_always": true, $0`}},
			after:  []answerEdit{{streamsOfA, `"sync_always": true`, `"x": 0`}},
			want:   "the setting sync_interval always",
		},
		"an ephemeral consumer is gone": {
			before: []answerEdit{{streamsOfA, `"durable_name"`, `"other"`}},
			after:  []answerEdit{{streamsOfA, `"consumer_detail"`, `"other"`}, {healthOfA, `"ok"`, `"error"`}},
		},
	} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		apply := func(edits []answerEdit) {
			for _, edit := range edits {
				recording.Edit(t, edit.queries, edit.pattern, edit.replacement)
			}
		}

		apply(c.before)
		systemtest.Match(t, name, systemtest.Losses(t, replay(recording), "a", func() { apply(c.after) }), c.want)
	}
}

func TestOldestServerHasItsLinksCompared(t *testing.T) {
	recording := systemtest.Load(t, "2.9.10/with-every-link")
	restart := func() {
		recording.Edit(t, `\.1:\d+/(routez|gatewayz|leafz)`, `"(routes|outbound_gateways|leafs)"`, `"other"`)
	}

	const want = `the route to node b; the route to node c; the gateway to the cluster west; the leaf node \(unnamed\) of the account APP`
	systemtest.Match(t, "the losses", systemtest.Losses(t, replay(recording), "a", restart), want)
}

func TestUsersAreReportedAsNotComparedIfClientsLogIn(t *testing.T) {
	recording := systemtest.Load(t, "2.15.2/with-every-link")
	set := replay(recording).Facts(t.Context(), "a")
	systemtest.Match(t, "with a login", set.WhyUnread("users"), "NATS does not list them.*")

	recording.Edit(t, varzOfA, `"auth_required": true`, `"x": 0`)
	setRaftLogs(recording, "{}", "S-R3F-abc", "{}")
	if unread := replay(recording).Facts(t.Context(), "a").Unread; len(unread) > 0 {
		t.Errorf("without a login, something is not compared: %v", unread)
	}
}

func TestRefusedLoginIsALoss(t *testing.T) {
	recorded := replay(systemtest.Load(t, "2.15.2/with-every-link")).(*cluster)
	restart := func() {
		recorded.logIn = func(context.Context, system.Node) error { return errors.New("authorization violation") }
	}
	systemtest.Match(t, "the losses", systemtest.Losses(t, recorded, "a", restart), ".*logins.*authorization violation.*")
}
