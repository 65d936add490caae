package kv

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
)

// futureSlack is the time by which a client's clock may be ahead when it asks for the present.
const futureSlack = time.Minute

const keepHint = "`tidal backup restore ARCHIVE --to MOMENT --table TABLE --as NAME` brings back older rows; `tidal tables history TABLE 24h` keeps more history"

// LogQuery selects a page of a table's log.
type LogQuery struct {
	Span     history.Span
	After    LogPlace // zero: the oldest version
	KeysOnly bool
}

// LogPlace is the end of a version, or a place within it.
type LogPlace struct {
	Version api.Version
	Changes uint32 // of that version that come before the place; 0: all
}

// String returns the place as VERSION or VERSION.CHANGES.
func (p LogPlace) String() string {
	if p.Changes == 0 {
		return p.Version.String()
	}
	return fmt.Sprintf("%s.%d", p.Version, p.Changes)
}

// Log returns a page of a table's changes with their times and clients.
func (s *Service) Log(ctx context.Context, c Caller, q LogQuery) (api.LogPage, error) {
	poll := history.Poll{Span: q.Span, Log: true, KeysOnly: q.KeysOnly, Confirm: true}
	if q.After == (LogPlace{}) {
		now, err := s.pollLog(ctx, c, poll)
		if err != nil {
			return api.LogPage{}, err
		}
		q.After.Version = Version(now.Table, max(now.Log.Oldest, 1))
	}
	revision := int64(min(q.After.Version.Index, history.MaxRevision*3/2))
	poll.From = history.Cursor{Revision: revision, N: q.After.Changes}
	if q.After.Changes == 0 {
		poll.From.Revision++
	}
	a, err := s.pollLog(ctx, c, poll)
	if err != nil {
		return api.LogPage{}, err
	}
	if _, err = revisionOf(c.Table, a.Table, q.After.Version); err != nil {
		return api.LogPage{}, err
	}
	page := api.LogPage{Version: Version(a.Table, a.Revision), Oldest: Version(a.Table, max(a.Log.Oldest, 1))}
	if revision > a.Revision {
		return page, &api.Error{Code: api.CodeFutureRevision, Message: fmt.Sprintf("version %s is in the future: the table is at %s", q.After.Version, page.Version)}
	}
	if a.Lost {
		return page, &api.Error{Code: api.CodeCompacted, Hint: keepHint, Message: fmt.Sprintf("the changes are compacted: the table's history begins at version %s", page.Oldest)}
	}
	page.Revisions = revisionsOf(a, !q.KeysOnly)
	switch {
	case a.Next.N > 0:
		page.Next = LogPlace{Version(a.Table, a.Next.Revision), a.Next.N}.String()
	case a.Next.Revision <= a.Revision:
		page.Next = Version(a.Table, a.Next.Revision-1).String()
	}
	return page, nil
}

func (s *Service) pollLog(ctx context.Context, c Caller, p history.Poll) (*history.Answer, error) {
	req := c.request(ctx, api.OpPoll, history.AppendPoll(nil, p))
	if err := s.Check(req); err != nil {
		return nil, err
	}
	if err := history.CheckLogLevel(s.o.Level()); err != nil {
		return nil, err
	}
	return s.call(ctx, req)
}

func revisionsOf(a *history.Answer, withValues bool) []api.LogRevision {
	all := []api.LogRevision{}
	for i := range a.Events {
		e := &a.Events[i]
		label := &a.Log.Labels[i]
		row := rowOf(a.Table, &e.Row, withValues && !e.Deleted)
		if len(all) == 0 || all[len(all)-1].Version != row.Version {
			all = append(all, api.LogRevision{Version: row.Version, Time: timeOf(label.Stamp.Time), Client: label.Stamp.Client})
		}
		last := &all[len(all)-1]
		last.Changes = append(last.Changes, api.LogChange{
			Key: row.Key, Deleted: e.Deleted, Value: row.Value, Created: row.Created, Writes: e.Row.Writes, Lease: row.Lease, TTL: label.TTL,
		})
	}
	return all
}

// timeOf returns the time of a stamp, which is zero if there is none.
func timeOf(unixMilli int64) time.Time {
	if unixMilli == 0 {
		return time.Time{}
	}
	return time.UnixMilli(unixMilli).UTC()
}

// Moment returns the version that a table had at a time.
func (s *Service) Moment(ctx context.Context, c Caller, at time.Time) (api.Moment, error) {
	a, err := s.pollLog(ctx, c, history.Poll{Log: true, Confirm: true, Time: max(at.UnixMilli(), 1)})
	if err != nil {
		return api.Moment{}, err
	}
	m := api.Moment{Version: Version(a.Table, a.Log.Moment.Revision), Time: timeOf(a.Log.Moment.Time)}
	asked := at.UTC().Format(time.RFC3339)
	hint := keepHint
	if oldest := max(a.Log.Oldest, 1); oldest < a.Log.Moment.Revision {
		hint = fmt.Sprintf("name a version instead of a time: the table has them from %s on, and `tidal rows log %s` lists them; older rows need a backup",
			Version(a.Table, oldest), c.Table)
	}
	switch {
	case time.Until(at) > futureSlack:
		err = &api.Error{Code: api.CodeFutureRevision, Message: fmt.Sprintf("%s is in the future: the node's time is %s", asked, time.Now().UTC().Format(time.RFC3339))}
	case a.Lost && m.Time.IsZero():
		err = &api.Error{Code: api.CodeCompacted, Message: "no revision of the table has a time: all are from before feature level 4", Hint: "name a version"}
	case a.Lost:
		err = &api.Error{
			Code: api.CodeCompacted, Hint: hint,
			Message: fmt.Sprintf("%s is too early: the table's history has times from %s on, at version %s", asked, m.Time.Format(time.RFC3339Nano), m.Version),
		}
	}
	return m, err
}
