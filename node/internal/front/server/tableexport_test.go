package server_test

import (
	"context"
	"iter"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/front/server"
)

// threeRows takes three seconds at the lowest rate.
type threeRows struct{}

func (r threeRows) Rows(context.Context) iter.Seq2[api.Change, error] { return r.rows }

func (threeRows) rows(yield func(api.Change, error) bool) {
	for _, key := range []string{"a", "b", "c"} {
		if !yield(api.Change{Key: key, Value: []byte(strings.Repeat("v", api.MinExportRate))}, nil) {
			return
		}
	}
}

func (threeRows) Terms() []api.LeaseTerm { return nil }

func (threeRows) Close(context.Context) {}

func exportThree(_ context.Context, read *api.Request, _ bool) (api.Export, server.Snapshot, error) {
	return api.Export{Table: read.Table}, threeRows{}, nil
}

func TestExportsKeepToTheirLimits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const path = "/v1/tables/orders/export"
		g, began := newFixture(t), time.Now()
		refused := func(query string, want api.Code) {
			t.Helper()
			if got := problemOf(t, g.ask(http.MethodGet, path+query, "")).Code; got != want {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		refused("?rate=65535", api.CodeBadRequest)
		refused("?consistency=stale", api.CodeBadRequest)
		var exports sync.WaitGroup
		for i, client := range []string{"reader", "reader", "reader", "reader", "reader:backup", "reader:other", "admin"} {
			if i == 4 {
				if w := g.ask(http.MethodGet, path, "", as("reader")); w.Code != http.StatusTooManyRequests {
					t.Errorf("an export beyond the client's share: %d", w.Code)
				}
			}
			exports.Go(func() {
				if w := g.ask(http.MethodGet, path+"?rate=65536", "", as(client)); !strings.HasSuffix(w.Body.String(), "\n{\"rows\":3}\n") {
					t.Errorf("incomplete export: %.200s", w.Body)
				}
			})
			synctest.Wait()
		}
		refused("", api.CodeTooMany)
		exports.Wait()
		if took := time.Since(began).Round(time.Second); took != 3*time.Second {
			t.Errorf("the exports took %s of virtual time, want 3s", took)
		}
		g.Draining()
		refused("", api.CodeNotReady)
	})
}
