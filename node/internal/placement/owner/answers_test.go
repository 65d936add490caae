package owner_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/placement/owner"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

func TestWriteWhoseAnswerFindsNoRoomIsNotRefusedAndCanBeRepeated(t *testing.T) {
	withHistory(t, owner.Options{}, time.Hour, func(c *testCluster, a *node) {
		a.must(api.OpTxn, txnOf(putOp("large", strings.Repeat("v", 100<<10), 0)))
		budget := answer.New(answer.Options{})
		var hogs []*answer.Reservation
		for hog := budget.Reserve(quota.Holder{Table: "t"}); hog.Try(64 << 10); hog = budget.Reserve(quota.Holder{Table: "t"}) {
			hogs = append(hogs, hog)
		}
		execute := func(req *api.Request) (*api.Response, error) {
			reservation := budget.Reserve(quota.Holder{Table: "t"})
			defer reservation.Release()
			ctx, cancel := context.WithTimeout(answer.With(c.Context(), reservation), api.Patience)
			defer cancel()
			return a.tables.Execute(ctx, table, req)
		}

		_, err := execute(a.newRequest(api.OpQuery, txnOf(allAt(0))))
		c.code("a read", err, api.CodeTooMany)
		write := a.newRequest(api.OpTxn, txnOf(putOp("k", "v", 0), allAt(0)))
		_, err = execute(write)
		c.code("a write", err, api.CodeOutcomeUnknown)
		applied := a.must(api.OpQuery, txnOf()).Revision

		for _, hog := range hogs {
			hog.Release()
		}
		resp, err := execute(write)
		c.check(err)
		repeated, err := history.AnswerIn(resp)
		c.check(err)
		if rows := repeated.Result.Results[1].Rows; repeated.Revision != applied || len(rows) != 2 {
			c.Errorf("the write has revision %d; its repetition has %d, and %d rows", applied, repeated.Revision, len(rows))
		}
	})
}
