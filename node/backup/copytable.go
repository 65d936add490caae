package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

const (
	// patience is the wait for a table whose nodes seem to be up. It outlasts elections and restarts.
	patience = 20 * time.Second
	// shortPatience is the wait if too many of them seem to be down.
	shortPatience = 2 * time.Second
	// maxRounds bounds the attempts at each source, for exports that keep breaking off.
	maxRounds = 14
	// roundPause is multiplied by the number of failed rounds.
	roundPause = 200 * time.Millisecond
	// progressBytes is the interval between progress reports, in bytes of keys and values.
	progressBytes = 64 << 10
)

// unavailableError reports a table that no source can deliver.
type unavailableError struct {
	reason      string
	isForbidden bool // The client may not read the table.
}

func (e *unavailableError) Error() string { return e.reason }

// sourceError is the failure of one source. Any other error ends the backup.
type sourceError struct {
	err      error
	brokeOff bool // rows had arrived
}

func (e *sourceError) Error() string { return e.err.Error() }
func (e *sourceError) Unwrap() error { return e.err }

// reasonOf returns an error's text for a Gap.
func reasonOf(err error) string {
	text := err.Error()
	if e, ok := errors.AsType[*api.Error](err); ok {
		text = e.Message // without a hint about the HTTP API
	}
	return fmt.Sprintf("%.300s", text)
}

// attempt describes one read of a table.
type attempt struct {
	table string
	local bool          // without a quorum
	wait  time.Duration // for the node's first answer; 0: the node's own limit
}

// copyCurrent copies a table with all acknowledged writes. It tries the sources in rounds, until its patience ends.
func (c *creation) copyCurrent(ctx context.Context, name string) error {
	var failures []*sourceError
	waited := time.Duration(0)
	for round := 1; round <= maxRounds; round++ {
		limit, hopeless := c.patienceFor(name)
		if hopeless {
			break
		}
		began := time.Now()
		last := waited >= limit || round == maxRounds
		var err error
		failures, err = c.tryEach(ctx, c.view.sourcesOf(name), attempt{table: name, wait: time.Duration(round) * time.Second})
		if failures == nil {
			return err
		}
		if slices.ContainsFunc(failures, func(e *sourceError) bool { return e.brokeOff }) {
			// a transfer is no wait
			began = time.Now()
			last = false
		}
		if last {
			break
		}
		if !c.isClosed(name) {
			sleep.For(ctx, time.Duration(round)*roundPause)
		}
		c.view.refresh(ctx)
		if c.isClosed(name) { // only the operator can mend that, so further rounds would wait in vain
			return cmp.Or(ctx.Err(), error(&unavailableError{reason: closedReason}))
		}
		waited += time.Since(began)
	}
	c.givenUp[c.view.dependency(name)] = true
	c.view.probe(ctx, &c.view.status) // a node may be back for the next table
	return cmp.Or(ctx.Err(), error(&unavailableError{reason: c.explain(name, failures)}))
}

// closedReason says why a backup lacks a table that is closed to clients.
const closedReason = "its restore or import has not finished"

// isClosed reports whether an unfinished restore has closed a table to clients.
func (c *creation) isClosed(table string) bool { return c.view.tables[table].Restore.Closed }

// patienceFor returns how long to wait for a table. It is hopeless if another table has failed for the same known cause.
func (c *creation) patienceFor(table string) (_ time.Duration, hopeless bool) {
	dependency := c.view.dependency(table)
	_, noQuorum := c.view.downAmong(c.view.voters(table))
	switch {
	case c.givenUp[dependency]:
		return 0, noQuorum || len(c.view.answering()) == 0
	case noQuorum:
		return shortPatience / 2, false // a last round follows
	}
	return patience, false
}

// explain says why a table cannot be read.
func (c *creation) explain(table string, failures []*sourceError) string {
	voters := c.view.voters(table)
	switch down, fatal := c.view.downAmong(voters); {
	case len(c.view.answering()) == 0:
		return c.view.silence()
	case fatal && len(down) == len(voters):
		return describeDown(down) + ", and no other node has a replica"
	case fatal:
		return describeDown(down) + ", which leaves no quorum"
	}
	var reasons []string
	for _, failure := range failures {
		if reason := reasonOf(failure); !slices.Contains(reasons, reason) && len(reasons) < 3 {
			reasons = append(reasons, reason)
		}
	}
	return cmp.Or(strings.Join(reasons, "; "), "no node answered in time")
}

// copyStale copies the newest replica of a table that can be reached.
func (c *creation) copyStale(ctx context.Context, name string) error {
	for range 3 { // an attempt may break off
		again := false
		for _, s := range c.view.newestFirst(ctx, name) {
			failures, err := c.tryEach(ctx, []source{s}, attempt{table: name, local: true})
			if failures == nil {
				return err
			}
			again = again || failures[0].brokeOff
		}
		if !again {
			break
		}
		c.view.refresh(ctx)
	}
	return &unavailableError{reason: "no replica can be read"}
}

// tryEach copies a table from the first source that delivers all of it. The failures are nil if there is no need to go on.
func (c *creation) tryEach(ctx context.Context, sources []source, a attempt) ([]*sourceError, error) {
	failures := []*sourceError{}
	for i, s := range sources {
		err := c.copyFrom(ctx, s, a)
		if errors.Is(err, errSpoolFailed) {
			err = c.copyFrom(ctx, s, a)
		}
		failure, ok := errors.AsType[*sourceError](err)
		switch {
		case err == nil:
			for _, failed := range sources[:i] {
				c.view.demote(failed.address)
			}
			return nil, nil
		case ctx.Err() != nil:
			return nil, ctx.Err()
		case !ok, api.CodeOf(err) == api.CodeTableNotFound && !a.local: // a local read may not know the table yet
			return nil, err
		case api.CodeOf(err) == api.CodeForbidden: // no other source would allow it
			return nil, &unavailableError{reason: reasonOf(err), isForbidden: true}
		case api.CodeOf(err) == "" && !failure.brokeOff:
			c.view.lose(s.address, err)
		}
		failures = append(failures, failure)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	return failures, nil
}

// copyFrom copies a table through one source.
func (c *creation) copyFrom(ctx context.Context, s source, a attempt) error {
	var count atomic.Int64
	watched, stop := c.view.watch(ctx, s.address, &count)
	defer stop()
	failed := func(err error) error {
		if errors.Is(context.Cause(watched), errStalled) {
			err = fmt.Errorf("%s: %w", s.address, errStalled)
			c.view.lose(s.address, err)
		}
		return &sourceError{err, count.Load() > 0}
	}
	r, err := c.export(watched, s.address, a)
	if err != nil {
		return failed(err)
	}
	defer r.close()
	if r.header.Node != s.node && c.view.holds(s.node, a.table) {
		c.view.demote(s.address) // it relays because its own replica is behind
	}
	rows := c.counting(a.table, r.rows, &count, failed)
	if c.o.Filter != nil {
		rows = c.o.Filter(r.header, rows)
	}
	r.header.Incremental = c.o.Since.has(a.table)
	if r.header.Incremental {
		rows = diff(c.o.Since.rows(a.table), rows)
	}
	return c.w.table(r.header, rows, r.terms...)
}

// counting counts and reports the rows of a source, and passes its error through failed.
func (c *creation) counting(table string, rows Rows, count *atomic.Int64, failed func(error) error) Rows {
	return func(yield func(api.Change, error) bool) {
		unreported := progressBytes
		for row, err := range rows {
			if err != nil {
				yield(row, failed(err))
				return
			}
			unreported += len(row.Key) + len(row.Value)
			if unreported >= progressBytes {
				c.o.Progress.report(table, count.Load())
				unreported = 0
			}
			count.Add(1)
			if !yield(row, nil) {
				return
			}
		}
	}
}

// reading is a table as one source delivers it.
type reading struct {
	header TableHeader
	rows   Rows
	close  func()
	terms  []api.LeaseTerm
}

// export begins to read a table at one moment.
func (c *creation) export(ctx context.Context, address string, a attempt) (reading, error) {
	revisions := c.hasHistory(a.table)
	e, err := c.cl.ExportWith(ctx, address, a.table, client.ExportOptions{Rate: c.o.Rate, Local: a.local, Wait: a.wait, Revisions: revisions})
	if err != nil {
		return reading{}, err
	}
	h := TableHeader{Name: a.table, Replicas: e.Replicas, Position: e.Position, Node: e.Node, Time: e.Time}
	switch {
	case e.ClusterID != c.w.contents.ClusterID:
		err = fmt.Errorf("%s belongs to another cluster, with id %s", address, e.ClusterID)
	case e.Closed:
		err = &api.Error{Code: api.CodeNotReady, Message: closedReason}
	case e.Revision != 0:
		h.History = cmp.Or(e.History, c.view.tables[a.table].History)
		h.Revision = e.Revision
	case e.History != "" && revisions: // the replica has not switched yet, so its versions are log indexes
		h.History = e.History
		h.Revision = max(int64(e.Position.Index), 1)
		h.Unswitched = true
	case e.History != "": // it was turned on after the tables were listed, and the rows may not fit the format
		err = &api.Error{Code: api.CodeConflict, Message: "it became a history table during the backup"}
	}
	if err != nil {
		e.Close()
		return reading{}, err
	}
	return reading{h, e.Rows, e.Close, e.Terms}, nil
}
