package monitor

import (
	"context"
	"testing"
	"testing/synctest"

	"tidal/node/api"
)

// shrinkingCluster has one move under way, and a member that may be leaving.
type shrinkingCluster struct{ isLeaving bool }

func (shrinkingCluster) Endpoints() []string { return []string{"http://a"} }

func (c shrinkingCluster) Window(context.Context, string, api.TableQuery) (api.Status, error) {
	return api.Status{MetaLeader: "a", Members: []api.Member{{Node: "a", Live: true, Leaving: c.isLeaving}}}, nil
}

func (shrinkingCluster) Brief(context.Context, string) (api.LocalStatus, error) {
	return api.LocalStatus{Node: "a"}, nil
}

func (shrinkingCluster) Balance(context.Context) (api.Balance, error) {
	return api.Balance{Moving: 1}, nil
}

func TestStatusHasTheMovesOnlyWhileANodeLeaves(t *testing.T) {
	for _, isLeaving := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			overview, err := Observe(t.Context(), shrinkingCluster{isLeaving}, api.TableQuery{})
			if err != nil {
				t.Fatal(err)
			}
			balance := StatusOf(overview).Balance
			if hasMove := balance != nil && balance.Moving == 1; hasMove != isLeaving {
				t.Errorf("a node leaves: %t, and the status has the balance %+v", isLeaving, balance)
			}
		})
	}
}
