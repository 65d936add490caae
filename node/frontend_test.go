package node_test

import (
	"context"
	"encoding/json"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/internal/rows/kv"
	"tidal/roll"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
	"tidal/roll/store"
)

// restartFunc is a roll's driver.
type restartFunc func(id string)

func (f restartFunc) Restart(_ context.Context, n clusterview.Node, _ roll.Hold) error {
	f(n.ID)
	return nil
}

func TestRollReportsRefusalsOfAnyFrontEnd(t *testing.T) {
	t.Parallel()
	c := newTestCluster(t, "a", "b", "c")
	var rows atomic.Pointer[kv.Service]
	c.options = func(o *node.Options) {
		if o.Config.Node.ID == "a" {
			o.WithFrontEnd(rows.Store)
		}
	}
	cl, err := client.New(client.Options{Endpoints: []string{c.url("a")}})
	if err != nil {
		t.Fatal(err)
	}
	defer cl.Close()
	for id := range c.ports {
		c.start(id)
	}
	for id := range c.ports {
		c.ready(id)
	}
	c.openAccess()
	if _, _, err = cl.PutTable(t.Context(), "t", api.TableSettings{NoHistory: true}); err != nil {
		t.Fatal(err)
	}

	var answers strings.Builder
	send := func(role api.Role, timeout time.Duration, lines string) {
		serveLines(t.Context(), rows.Load(), api.Principal{Name: "x", Role: role}, timeout, strings.NewReader(lines), &answers)
	}
	runner := &roll.Runner{System: &store.Cluster{Client: cl}, Journal: cl, By: "test", Operator: roll.Operator{Say: func(roll.Event) {}}}
	runner.Driver = restartFunc(func(id string) {
		send(api.RoleWriter, api.Patience, "put t k v\nget t k\nget T k\n")
		send(api.RoleReader, api.Patience, "put t k w\n")
		send(api.RoleWriter, -time.Second, "put t k late\n")
		c.leave(id)
		c.start(id)
	})
	view, err := runner.System.View(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	runner.Plan, err = plans.New(view, plans.Options{Only: []string{"c"}, MaxUnavailable: 1, MaxRefusals: 5, Stall: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	if runner.Roll, err = cl.ChangeRoll(t.Context(), api.RollStart, 0, api.RollChange{By: "test", Data: json.RawMessage("{}")}); err != nil {
		t.Fatal(err)
	}
	report, err := runner.Run(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	if want := "ok \nok v\nbad-request\nforbidden\nno-owner\n"; answers.String() != want {
		t.Errorf("the answers are %q, want %q", answers.String(), want)
	}
	if report.Requests != 5 || report.Refused != 1 || report.ByReason[api.CodeNoOwner] != 1 {
		t.Errorf("the report has %d requests and the refusals %v, want 5 and one no-owner", report.Requests, report.ByReason)
	}
}
