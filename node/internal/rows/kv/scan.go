package kv

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

// Scan holds the options of a history table's scan, besides its range.
type Scan struct {
	At       api.Version // zero: the current one
	KeysOnly bool
	Count    bool // instead of rows
}

// ScanAt is Do for a scan of one revision, which is the version of the response. It also returns the count.
func (s *Service) ScanAt(ctx context.Context, req *api.Request, o Scan) (resp *api.Response, count int64, err error) {
	err = s.atCurrentTable(req, func() error {
		resp, count, err = s.tryScanAt(ctx, req, o)
		return err
	})
	return resp, count, err
}

func (s *Service) tryScanAt(ctx context.Context, req *api.Request, o Scan) (*api.Response, int64, error) {
	table, err := s.pin(ctx, req)
	if err != nil {
		return nil, 0, err
	}
	q := &history.Range{
		Span:  history.Span{From: cmp.Or(req.Range.From, "\x00"), To: req.Range.To},
		Limit: int64(req.Range.Limit), KeysOnly: o.KeysOnly, CountOnly: o.Count, Page: !o.Count,
	}
	if o.At != (api.Version{}) {
		if q.Revision, err = revisionOf(req.Table, table, o.At); err != nil {
			return nil, 0, err
		}
		q.Revision = max(q.Revision, 1) // the empty table; 0 would be the current state
	}
	req.Range = api.Range{}
	a, resp, err := s.readKept(ctx, req, q)
	if err != nil {
		return nil, 0, err
	}
	r := &a.Result.Results[0]
	resp.Version = Version(table, cmp.Or(q.Revision, a.Result.Revision))
	resp.More = r.More
	resp.Rows = make([]api.Row, len(r.Rows))
	for i := range r.Rows {
		resp.Rows[i] = api.Row{Key: r.Rows[i].Key, Version: Version(table, r.Rows[i].Modified), Value: r.Rows[i].Value, Lease: api.LeaseID(r.Rows[i].Lease)}
	}
	return resp, r.Count, nil
}

// readKept reads a range, also of a compacted revision that the table keeps. It asks for that only after a refusal, since
// an owner below feature level 4 cannot read the question.
func (s *Service) readKept(ctx context.Context, req *api.Request, q *history.Range) (*history.Answer, *api.Response, error) {
	again := *req
	t := &history.Txn{Then: []history.Op{{Range: q}}}
	a, resp, refusal := s.transact(ctx, req, t, "")
	if api.CodeOf(refusal) != api.CodeCompacted {
		return a, resp, refusal
	}
	q.Kept = true
	a, resp, err := s.transact(ctx, &again, t, "")
	if code := api.CodeOf(err); code == api.CodeConflict || code == api.CodeBadRequest {
		return nil, nil, refusal
	}
	return a, resp, err
}

// countTime is the time after which a count of a table without history gives up.
const countTime = api.Patience / 2

// Count counts the rows of a scan's range: at one revision in a history table, and otherwise page by page.
func (s *Service) Count(ctx context.Context, req *api.Request) (*api.Response, int64, error) {
	page := *req
	whole := *req
	resp, count, err := s.ScanAt(ctx, &whole, Scan{Count: true})
	if api.CodeOf(err) != api.CodeNoHistory {
		return resp, count, err
	}
	page.Range.Limit = api.MaxRows
	for end := time.Now().Add(countTime); time.Now().Before(end); {
		if resp, err = s.readPage(ctx, page); err != nil {
			return nil, 0, err
		}
		count += int64(len(resp.Rows))
		if !resp.More || len(resp.Rows) == 0 {
			resp.Version = api.Version{}
			return resp, count, nil
		}
		page.Range.From = resp.Rows[len(resp.Rows)-1].Key + "\x00"
	}
	return nil, 0, &api.Error{
		Code: api.CodeTooLarge, Message: fmt.Sprintf("the range has over %d rows, which take too long to count", count),
		Hint: "count its pages, as `tidal rows list --count` does",
	}
}

// readPage reads a page whose rows are not sent on, so that its memory is free for the next.
func (s *Service) readPage(ctx context.Context, page api.Request) (*api.Response, error) { //nolint:gocritic // Do changes its request
	reservation := s.Answers().Reserve(quota.Holder{Client: page.Principal, Table: page.Table})
	defer reservation.Release()
	return s.Do(answer.With(ctx, reservation), &page, "")
}

// revisionOf returns the revision of a version that a client wants to read or to watch from. The history of another
// table is as lost to the client as a compacted one, and needs the same remedy.
func revisionOf(name string, table api.TableID, v api.Version) (int64, error) {
	if v.Table != table {
		return 0, &api.Error{
			Code: api.CodeCompacted, Hint: compactedHint,
			Message: fmt.Sprintf("version %s is not of this table %s: it is of another table, or of one that was dropped", v, name),
		}
	}
	return int64(min(v.Index, math.MaxInt64-1)), nil
}

const compactedHint = "read the current rows, and watch from their version"

// Compacted returns the error of a watch whose next revision is below the floor.
func Compacted(table api.TableID, floor int64) error {
	return &api.Error{
		Code: api.CodeCompacted, Hint: compactedHint,
		Message: fmt.Sprintf("the changes are compacted: the table's history begins at version %s", Version(table, floor)),
	}
}

// WatchStart checks that a watch can begin after a version, or now if that is zero, and returns the version that it
// begins after.
func (s *Service) WatchStart(ctx context.Context, c Caller, after api.Version) (api.Version, error) {
	now, err := s.CurrentRevision(ctx, c)
	if err != nil {
		return after, err
	}
	current := Version(now.Table, now.Revision)
	if after == (api.Version{}) {
		return current, nil
	}
	revision, err := revisionOf(c.Table, now.Table, after)
	switch {
	case err != nil:
	case revision > now.Revision:
		err = &api.Error{Code: api.CodeFutureRevision, Message: fmt.Sprintf("version %s is in the future: the table is at %s", after, current)}
	case revision+1 < now.Floor:
		err = Compacted(now.Table, now.Floor)
	}
	return after, err
}
