package traffic_test

import (
	"fmt"
	"log/slog"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/trace"
)

// withTable runs f in virtual time.
func withTable(t *testing.T, f func(table *traffic.Table, log *strings.Builder)) {
	t.Helper()
	synctest.Test(t, func(*testing.T) {
		log := &strings.Builder{}
		f(traffic.New(traffic.Options{Node: "a", Slow: time.Second, Log: slog.New(slog.NewTextHandler(log, nil))}), log)
	})
}

func begin(table *traffic.Table, client string) *traffic.Request {
	return table.Begin(traffic.Origin{Client: client, Address: "10.0.0.1:5", Table: "t"}, time.Now())
}

func near(got, want float64) bool { return math.Abs(got-want) <= want/20 }

func TestRatesCoverTheLastSecondsAndRefusalsStay(t *testing.T) {
	withTable(t, func(table *traffic.Table, _ *strings.Builder) {
		refusals := []*api.Error{nil, {Code: api.CodeRowNotFound}, {Code: api.CodeTooMany, Limited: true}, {Code: api.CodeForbidden}}
		for i := range 1200 { // 100 a second, each for a fifth of its time
			r := begin(table, "app")
			trace.From(r.Into(t.Context())).Describe([]api.Op{api.OpPut, api.OpGet}[i%2], "k")
			r.Received(10)
			r.Sent(30)
			<-time.After(2 * time.Millisecond)
			r.End(refusals[i%4])
			<-time.After(8 * time.Millisecond)
		}
		got := table.Report(nil, "").Clients[0]
		if !near(got.Load, 0.2) || !near(got.Requests, 100) || !near(got.Writes, 50) || !near(got.Received, 1000) || !near(got.Sent, 3000) {
			t.Errorf("%+v", got)
		}
		<-time.After(10 * time.Second)
		got = table.Report(nil, "").Clients[0]
		if got.Requests != 0 || got.Load != 0 || fmt.Sprint(got.Refused) != "map[forbidden:300 table-limit:300]" {
			t.Errorf("later: %+v", got)
		}
	})
}

func TestUnfinishedRequestsAndLateWatchesAreLoadButIdleWatchesAreNot(t *testing.T) {
	withTable(t, func(table *traffic.Table, _ *strings.Builder) {
		begin(table, "stuck")
		begin(table, "idle").Detach()
		<-time.After(time.Minute)
		watches := []watch.ClientLoad{{Client: "idle", Table: "t", Watches: 900}, {Client: "late", Table: "t", Watches: 3, Behind: 2, Lag: 40}}
		var got []string
		for _, c := range table.Report(watches, "").Clients {
			got = append(got, fmt.Sprint(c.Client, " ", c.Load))
		}
		if fmt.Sprint(got) != "[late 2 stuck 1 idle 0]" {
			t.Error(got)
		}
		if own := table.Report(watches, "stuck").Clients; len(own) != 1 || own[0].Client != "stuck" {
			t.Errorf("one client's: %+v", own)
		}
	})
}

func TestCrowdOfClientsIsBoundedAndHidesNoBusyOne(t *testing.T) {
	withTable(t, func(table *traffic.Table, _ *strings.Builder) {
		const crowd = 20 * traffic.MaxPairs
		for i := range crowd {
			begin(table, "busy").End(&api.Error{Code: api.CodeTableFull})
			begin(table, fmt.Sprint("c", i)).End(&api.Error{Code: api.CodeForbidden})
		}
		got, refused := table.Report(nil, ""), uint64(0)
		for _, c := range got.Clients {
			refused += c.Refused[api.CodeForbidden]
		}
		busy := table.Report(nil, "busy").Clients
		if len(got.Clients) > traffic.MaxPairs+1 || refused != crowd || len(busy) != 1 || busy[0].Refused[api.CodeTableFull] != crowd {
			t.Errorf("%d rows with %d refusals, and the busy client has %+v", len(got.Clients), refused, busy)
		}
	})
}

func TestSlowRequestHasOneLineWithItsStages(t *testing.T) {
	withTable(t, func(table *traffic.Table, log *strings.Builder) {
		begin(table, "quick").End(nil)
		r := begin(table, "app")
		trace.From(r.Into(t.Context())).Describe(api.OpPut, "k\n\x1b[2J"+strings.Repeat("x", 1000))
		trace.From(r.Into(t.Context())).Enter(trace.NoOwner)
		<-time.After(time.Second)
		trace.From(r.Into(t.Context())).Enter(trace.Peer)
		<-time.After(3 * time.Second)
		owners := trace.Times{trace.Commit: 2500 * time.Millisecond}
		trace.From(r.Into(t.Context())).AddRemote(7, owners[:])
		r.End(nil)
		for _, want := range []string{"client=app", "table=t", "duration=4s", `stages="commit 2.5s, no-owner 1s, peer 500ms"`, "rows_visited=7"} {
			if !strings.Contains(log.String(), want) || strings.Count(log.String(), "\n") != 1 {
				t.Errorf("no %s in %s", want, log)
			}
		}
		if slow := table.Report(nil, "").Slow; len(slow) != 1 || !strings.HasPrefix(slow[0].Key, `k\n\x1b[2J`) || len(slow[0].Key) > 100 {
			t.Errorf("%+v", slow)
		}
		if slow := table.Report(nil, "quick").Slow; len(slow) != 0 {
			t.Errorf("another client sees %+v", slow)
		}
	})
}

func TestFloodOfSlowRequestsLeavesRoomForItsVictim(t *testing.T) {
	withTable(t, func(table *traffic.Table, log *strings.Builder) {
		var running []*traffic.Request
		for range 1000 {
			running = append(running, begin(table, "flood"))
		}
		running = append(running, begin(table, "victim"))
		<-time.After(time.Second)
		for _, r := range running {
			r.End(nil)
		}
		lines := strings.Split(strings.TrimSpace(log.String()), "\n")
		last := lines[len(lines)-1]
		if len(lines) != 6 || !strings.Contains(last, "client=victim") || !strings.Contains(last, "omitted_before=995") || table.SlowRequests() != 1001 {
			t.Errorf("%d lines, the last is %s", len(lines), last)
		}
	})
}

func TestLogNamesEachClientThatABudgetRefusesOnceAMinute(t *testing.T) {
	withTable(t, func(table *traffic.Table, log *strings.Builder) {
		for range 90 {
			begin(table, "leak").End(&api.Error{Code: api.CodeTooMany, Message: "too many watches"})
			begin(table, "throttled").End(&api.Error{Code: api.CodeTooMany, Limited: true})
			<-time.After(time.Second)
		}
		if got := log.String(); strings.Count(got, `client=leak table=t address=10.0.0.1:5 error="too many watches"`) != 2 || strings.Contains(got, "throttled") {
			t.Error(got)
		}
	})
}
