package events

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/router"
)

func loggedFeed() (*Feed, *strings.Builder) {
	log := &strings.Builder{}
	return New(api.Incarnation{Node: "a", Start: 3, Suffix: 9}, slog.New(slog.NewTextHandler(log, nil)), func(api.EventKind) {}), log
}

// afterFolding returns the events once their repeats are published.
func afterFolding(e *Feed) []api.Event {
	e.emitRepeats(time.Now().Add(foldPeriod))
	list, _, _, _ := e.After("")
	return list
}

func TestManyRefusalsAreTheFirstAndOneForTheRest(t *testing.T) {
	e, _ := loggedFeed()
	for range 1000 {
		e.Request(router.Event{Client: "app", Table: "t", Code: api.CodeNoOwner})
		e.Request(router.Event{Client: "app", Table: "u", Code: api.CodeRowNotFound})
		e.Request(router.Event{Client: "app", Table: "u", Code: api.CodeTooMany, Limited: true})
	}
	e.Request(router.Event{Client: "app", Table: "u", Code: api.CodeNoOwner})
	got := afterFolding(e)
	if len(got) != 2 || got[0].Count != 1 || got[1].Count != 1000 || got[1].Why != "no-owner" || got[1].Client != "app" || len(got[1].Tables) != 2 {
		t.Fatalf("%+v", got)
	}
	if folded := api.FoldEvents(append(got[1:], got[1])); len(folded) != 1 || folded[0].Count != 2000 {
		t.Errorf("two equal events fold to %+v", folded)
	}
	if again := e.takeRepeats(time.Now().Add(3 * foldPeriod)); again != nil || len(e.mu.folds) != 0 {
		t.Errorf("reported again: %+v, with %d folds", again, len(e.mu.folds))
	}
}

func TestEachRequestOfAnAdminHasALine(t *testing.T) {
	e, log := loggedFeed()
	for range 3 {
		e.Audit(&server.Audit{Client: "ann", Role: api.RoleAdmin, Request: "DELETE /v1/tables/t", Table: "t"})
	}
	e.Audit(&server.Audit{Client: "ann", Role: api.RoleAdmin, Request: "POST /v1/rolls/1/renew", Routine: true})
	got := afterFolding(e)
	if lines := strings.Count(log.String(), `msg=audit client=ann role=admin`); lines != 4 || len(got) != 2 || got[1].Count != 2 {
		t.Errorf("%d lines, and the events %+v", lines, got)
	}
}

func TestFloodsOfRefusalsHideNoAdminAndFillNoLog(t *testing.T) {
	e, log := loggedFeed()
	const refusals = 20_000
	for i := range refusals {
		e.Audit(&server.Audit{Client: fmt.Sprint("c", i%500), Role: api.RoleReader, Request: fmt.Sprint("GET /", i), Code: api.CodeForbidden})
	}
	e.Audit(&server.Audit{Client: "ann", Role: api.RoleAdmin, Request: "DELETE /v1/tables/t"})
	counted, drop := 0, ""
	for _, x := range afterFolding(e) {
		if x.Kind == api.EventForbidden {
			counted += x.Count
		} else {
			drop = x.String()
		}
	}
	if lines := strings.Count(log.String(), "\n"); counted != refusals || lines > 3*kindFolds || drop != "client ann: DELETE /v1/tables/t" {
		t.Errorf("%d refusals in %d lines, and %q", counted, lines, drop)
	}
}

func TestRepeatHasTheTimeOfItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e, _ := loggedFeed()
		for range 2 {
			e.Audit(&server.Audit{Client: "ann", Request: "POST /v1/node/drain"})
			<-time.After(time.Second)
		}
		if got := afterFolding(e); got[1].Time.Sub(got[0].Time) != time.Second {
			t.Errorf("the times are %v and %v", got[0].Time, got[1].Time)
		}
	})
}
