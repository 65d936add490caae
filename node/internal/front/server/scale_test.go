package server_test

import (
	"context"
	"fmt"
	"testing"

	"tidal/node/api"
)

func (b *backend) Balance(context.Context) (api.Balance, error) {
	b.name = "balance"
	return api.Balance{}, b.err
}

func (b *backend) SetBalance(_ context.Context, s api.BalanceSettings) error {
	b.name = "repair after " + s.RepairAfter
	return b.err
}

func (b *backend) RemoveNodes(_ context.Context, r api.Removal) error {
	b.name = fmt.Sprint("remove ", r)
	return b.err
}

func (b *backend) SetReplicas(_ context.Context, _ api.TableID, count api.ReplicaCount) error {
	b.name = fmt.Sprint("replicas ", count.Replicas)
	return b.err
}

func TestScaleRoutesNeedRoleAndReachBackend(t *testing.T) {
	for _, tc := range []struct {
		method, path, body, as string
		status                 int
		called                 string
	}{
		{"GET", "/v1/cluster/balance", "", "reader", 200, "balance"},
		{"PUT", "/v1/cluster/balance", `{"repair_after":"1h"}`, "admin", 204, "repair after 1h"},
		{"PUT", "/v1/cluster/balance", `{"enabled":"no"}`, "admin", 400, ""},
		{"PUT", "/v1/cluster/balance", `{"enabled":false}`, "writer", 403, ""},
		{"POST", "/v1/cluster/removals", `{"nodes":["d","e"],"dead":true}`, "admin", 204, "remove {[d e] true false}"},
		{"POST", "/v1/cluster/removals", `{"node":"d"}`, "admin", 400, ""},
		{"POST", "/v1/cluster/removals", `{"nodes":["d"]}`, "writer", 403, ""},
		{"PUT", "/v1/tables/t/replicas", `{"replicas":5}`, "admin", 204, "replicas 5"},
		{"PUT", "/v1/tables/t/replicas", `{"replicas":5}`, "writer", 403, ""},
	} {
		g := newFixture(t)
		if w := g.ask(tc.method, tc.path, tc.body, as(tc.as)); w.Code != tc.status || g.name != tc.called {
			t.Errorf("%s %s %s as %s: %d %s, called %q", tc.method, tc.path, tc.body, tc.as, w.Code, w.Body, g.name)
		}
	}
}
