package nats

import (
	"context"
	"errors"
	"strings"
	"testing"

	"tidal/roll/internal/facts"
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
		"its limit is below its reservations": {
			after: []answerEdit{{streamsOfA, `^{`, `{"reserved_storage": 9000000000000000,`}},
			want:  "the room that its streams have reserved under max_file_store",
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

func TestSettingsOfVarzAreCompared(t *testing.T) {
	const others = `"config_digest": "one", "jetstream": {"config": {"max_storage": 7, "sync_always": true}, "stats": {"memory": 1}}, $0`
	for _, c := range []struct{ pattern, replacement, accepted, changes string }{
		{`"auth_required": true`, `"x": 0`, "", `auth_required \(removed\)`},
		{`"auth_required": true`, `"x": 0`, "authorization", ""},
		{`"websocket"`, `"other"`, "", `websocket.no_tls \(removed\); websocket.port \(removed\)`},
		{`"sync_always": true`, `"sync_always": false`, "", "jetstream.sync_always"},
		{`"port": 27998`, `"port": 1`, "", "leafnodes.port"},
		{`"port": 27998`, `"port": 1`, "leafnodes.listen", ""},
		{`"one"`, `"two"`, "", "config_digest"},
		{`"one"`, `"two"`, "max_payload", ""},
		{`"(connections|routes|max_storage|memory)": \d`, `"$1": 9`, "", ""},
	} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		recording.Edit(t, varzOfA, `"server_id"`, others)

		restart := func() { recording.Edit(t, varzOfA, c.pattern, c.replacement) }
		systemtest.Match(t, c.pattern, systemtest.Changes(t, replay(recording), "a", restart, strings.Fields(c.accepted)...), c.changes)
	}
}

func TestOnlyANarrowerRightOfAnApplicationIsLost(t *testing.T) {
	had := permissions{Allow: []string{"orders.*", "bills.>"}, Deny: []string{"bills.secret.>"}}
	for _, c := range []struct {
		allow, deny string
		lost        int
	}{
		{"orders.* bills.>", "bills.secret.>", 0},
		{"", "", 0},
		{"*.* bills.>", "other bills.secret.one", 0},
		{"orders.new bills.>", "", 1},
		{"orders.> bills.*", "", 1},
		{"orders.* bills.>", "*.old", 2},
	} {
		var server cluster
		useWith := func(granted permissions) (set facts.Set) {
			var info userInfo
			info.Data.Permissions = map[string]permissions{"publish": granted}
			server.addRights(&set, "shop", system.Read(info, nil))
			return set
		}

		useWith(had)
		if lost := useWith(permissions{Allow: strings.Fields(c.allow), Deny: strings.Fields(c.deny)}).Failures; len(lost) != c.lost {
			t.Errorf("with %q but not %q, the login has lost %v", c.allow, c.deny, lost)
		}
	}
}

func TestRefusedLoginIsALoss(t *testing.T) {
	recorded := replay(systemtest.Load(t, "2.15.2/with-every-link")).(*cluster)
	restart := func() {
		recorded.logIn = func(context.Context, system.Node) error { return errors.New("authorization violation") }
	}
	systemtest.Match(t, "the losses", systemtest.Losses(t, recorded, "a", restart), ".*logins.*authorization violation.*")
}
