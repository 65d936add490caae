package client

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"iter"
	"math/rand/v2"
	"net/url"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client/internal/chooser"
)

const (
	// watchSilence is the time for which a watch may receive nothing before it leaves its node,
	// even if no other node is ready.
	watchSilence = 15 * time.Second
	// maxResumePause bounds the wait between two attempts to resume a watch.
	maxResumePause = time.Second
)

// WatchOptions select the changes of a watch. The zero value selects all changes from now on.
type WatchOptions struct {
	Prefix   string      // only keys that begin with it
	Key      string      // only this key; cannot be combined with Prefix
	After    api.Version // begin with the changes after this version
	Previous bool        // each change has the row as it was before
	// Interrupted is called with the cause whenever an attempt to resume the watch has timed out or
	// has found no node. The watch keeps trying. Interrupted may be nil.
	Interrupted func(error)
}

// Watch iterates over the changes of a history table: in order, each once, and without a gap. The
// first revision that it yields has no changes, and only tells the version after which the watch
// begins. Later revisions without changes report progress.
//
// Once it has begun, a watch resumes by itself at any node, however long that takes. It fails only
// when ctx ends, or with an error that a retry cannot fix. After api.CodeCompacted, read the rows
// again and start a new watch.
func (c *Client) Watch(ctx context.Context, table string, o WatchOptions) iter.Seq2[api.Revision, error] {
	return func(yield func(api.Revision, error) bool) {
		w := watch{c: c, table: table, o: o}
		// Begin with an ordinary call, so that a watch fails as other calls do if no node can be
		// reached.
		now, err := c.CurrentVersion(ctx, table)
		w.cluster = c.nodes.Cluster()
		if err == nil {
			if o.After == (api.Version{}) {
				w.o.After = now
			}
			err = w.run(ctx, func(r api.Revision) bool { return yield(r, nil) })
		}
		if err != nil {
			yield(api.Revision{}, err)
		}
	}
}

// watch is a running watch. o.After is the last version that it has delivered.
type watch struct {
	c       *Client
	table   string
	o       WatchOptions
	cluster *chooser.Identity // the cluster to which the watch's versions belong
	begun   bool              // the first revision is delivered
}

// run passes revisions to f, and resumes after interruptions. It returns nil once f returns false,
// or the error that ends the watch.
func (w *watch) run(ctx context.Context, f func(api.Revision) bool) error {
	for pause := retryPause; ; pause = min(2*pause, maxResumePause) {
		address := w.c.nodes.Route()[0]
		opened := time.Now()
		err := w.read(ctx, address, f)
		if err == nil || isFinal(err) {
			return err
		}
		if time.Since(opened) > maxResumePause {
			pause = retryPause
		}
		// Prefer another node from now on. This one may be stopping, even though it still answers
		// other calls.
		if ctx.Err() == nil {
			w.c.nodes.Avoid(address)
		}
		if err = w.awaitNode(ctx, pause); err != nil {
			return err
		}
	}
}

// awaitNode waits for up to pause, and then polls until some node can reach the table's owner. It
// returns an error if the watch cannot be resumed.
func (w *watch) awaitNode(ctx context.Context, pause time.Duration) error {
	for ; ; pause = maxResumePause {
		// Wait for a random time, so that the watchers of a stopped node do not all come back at once.
		select {
		case <-time.After(pause/2 + rand.N(pause/2)): //nolint:gosec // no secret
		case <-ctx.Done():
			return ctx.Err()
		}
		_, err := w.c.CurrentVersion(ctx, w.table)
		w.cluster = cmp.Or(w.cluster, w.c.nodes.Cluster())
		switch _, refusal := w.c.outlook(); {
		case w.cluster != w.c.nodes.Cluster():
			return &api.Error{
				Code:    api.CodeCompacted,
				Message: "the cluster was recovered or restored, and does not have the changes after " + w.o.After.String(),
				Hint:    "read the rows again, and watch after their version",
			}
		case refusal != nil:
			return refusal
		case err == nil:
			return nil
		case isFinal(err), api.CodeOf(err) == api.CodeUnauthorized, allRefuseTLS(err):
			return err
		case ctx.Err() == nil && w.o.Interrupted != nil:
			w.o.Interrupted(err)
		}
	}
}

// isFinal reports whether a retry at any node would fail with the same error. An authentication
// failure is not final, because a new connection may use a renewed certificate.
func isFinal(err error) bool {
	e, ok := errors.AsType[*api.Error](err)
	return ok && e.Outcome() == api.OutcomeDone && e.Code != api.CodeUnauthorized
}

func allRefuseTLS(err error) bool {
	e, ok := errors.AsType[*UnreachableError](err)
	return ok && !slices.ContainsFunc(e.Causes, func(c *EndpointError) bool { return !errors.Is(c, ErrTLS) })
}

// read delivers the revisions of one response. It returns nil only if f has returned false.
func (w *watch) read(ctx context.Context, endpoint string, f func(api.Revision) bool) error {
	q := call{path: w.path(), cluster: w.cluster, idempotent: true, headerTimeout: watchSilence}
	if err := w.c.checkRelease(ctx, endpoint, &q); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timer := time.AfterFunc(watchSilence, func() { cancel(&timeoutError{watchSilence}) })
	defer timer.Stop()
	body, err := w.c.openBody(ctx, endpoint, q)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }() // discards the rest
	for lines := json.NewDecoder(&watchedBody{body, timer, watchSilence, cancel}); ; {
		var line struct {
			api.Revision

			Error *api.Problem `json:"error"`
		}
		if err = lines.Decode(&line); err != nil {
			return err
		}
		switch p := line.Error; {
		case p != nil:
			return &api.Error{Code: p.Code, Message: p.Detail, Hint: p.Hint}
		case line.Version.Table != w.o.After.Table:
			return &api.Error{Code: api.CodeBadRequest, Message: endpoint + " answered a watch with a line that is not tidal's"}
		case w.begun && line.Version.Index <= w.o.After.Index:
			continue // no progress
		}
		w.o.After = line.Version
		w.begun = true
		if !f(line.Revision) {
			return nil
		}
	}
}

func (w *watch) path() string {
	q := url.Values{"after": {w.o.After.String()}}
	if w.o.Prefix != "" {
		q.Set("prefix", w.o.Prefix)
	}
	if w.o.Key != "" {
		q.Set("key", w.o.Key)
	}
	if w.o.Previous {
		q.Set("previous", "true")
	}
	return tablePath(w.table) + "/changes?" + q.Encode()
}
