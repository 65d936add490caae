package server_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/front/server"
	"tidal/node/internal/rows/kv"
)

type movingTables struct{ server.Scale }

func (movingTables) Balance(context.Context) (api.Balance, error) {
	return api.Balance{Moves: []api.Transfer{{Table: "rival"}}, Plan: []api.Transfer{{Table: "own"}, {Table: "rival"}}, Blocked: []string{"table rival waits"}}, nil
}

func TestConfinedClientSeesOnlyTheMovesOfItsTables(t *testing.T) {
	rows := kv.New(kv.Options{Access: func(api.Principal) *api.Access {
		return &api.Access{Grants: []api.TableGrant{{Table: "own", Role: "reader"}}}
	}})
	s := server.New(server.Options{Rows: rows, Scale: movingTables{}, State: &backend{}, Identify: identify, Log: slog.New(slog.DiscardHandler)})
	for client, want := range map[string]int{"reader": 0, "admin": 3} {
		w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v1/cluster/balance", nil)
		as(client)(r)
		s.Handler().ServeHTTP(w, r)
		if body := w.Body.String(); strings.Count(body, "rival") != want || !strings.Contains(body, `"own"`) {
			t.Errorf("the %s gets %s", client, body)
		}
	}
}
