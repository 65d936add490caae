package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// An owner of release 0.1.0 reports a removed replica immediately. The
// leader delays the report until heartbeats have informed the other voters.
func TestRemovalReportedByFirstReleaseIsDelayed(t *testing.T) {
	unknown := &api.Error{Code: api.CodeBadRequest, Message: "node b does not know method 20"}
	broken := errors.New("broken")
	for _, test := range []struct {
		name  string
		kind  wire.MetaKind
		says  error // the response to MethodConfs
		heard bool
		waits time.Duration
		want  bool
	}{
		{"it can say", wire.MetaSettleTable, nil, true, 0, true},
		{"it cannot say", wire.MetaSettleTable, unknown, true, commitSpread, true},
		{"it cannot say, and dies", wire.MetaSettleTable, unknown, false, commitSpread, false},
		{"it is gone", wire.MetaSettleTable, broken, true, 0, false},
		{"another word", wire.MetaMoveReplica, broken, true, 0, true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := idleCluster(newMetaFixture(t).state.View())
				c.o.Net = &peers{calls: map[string]func(context.Context) error{"b": func(context.Context) error { return test.says }}, heard: map[string]bool{"b": test.heard}}
				begun := time.Now()
				err := c.Metadata.awaitSettled(t.Context(), "b", &wire.MetaCommand{Kind: test.kind, Table: 2})
				if took := time.Since(begun); (err == nil) != test.want || took != test.waits {
					t.Errorf("%v after %s, want %t after %s", err, took, test.want, test.waits)
				}
			})
		})
	}
}
