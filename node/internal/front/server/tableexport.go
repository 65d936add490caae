package server

import (
	"bufio"
	"context"
	"encoding/json"
	"iter"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/quota"
	"tidal/node/kit/clip"
)

const (
	// maxExports bounds concurrent exports: each pins files and memtables of the database. A client's share is four.
	maxExports = 6
	// exportChunk is the most that an export sends between two pauses, in bytes.
	exportChunk = 16 << 10
	// exportBurst bounds the lost time that an export may make up for.
	exportBurst = 5 * time.Millisecond
)

// Snapshot is a table's rows at one moment.
type Snapshot interface {
	// Rows returns the rows in key order, once.
	Rows(ctx context.Context) iter.Seq2[api.Change, error]
	// Terms returns the leases.
	Terms() []api.LeaseTerm
	Close(ctx context.Context)
}

// exportTable answers GET /v1/tables/{table}/export.
func (x *exchange) exportTable() error {
	name, _, err := x.names()
	if err != nil {
		return err
	}
	q, err := x.query("rate", "consistency", "revisions")
	if err != nil {
		return err
	}
	revisions := q.Get("revisions")
	if q.Has("revisions") && revisions != "true" && revisions != "false" {
		return apierr.BadRequest("query parameter revisions is %q: want true or false", clip.Input(revisions))
	}
	read := api.Request{Table: name, Principal: x.principal}
	if err = x.readOptions(&read, q); err != nil {
		return err
	}
	rate, err := exportRate(q)
	if err != nil {
		return err
	}
	if err = checkBackupJob(x.r, q); err != nil {
		return err
	}
	part := x.s.exports.For(quota.Holder{Client: x.principal})
	if !part.Try(1) {
		x.s.o.Rows.Meter().Refused(quota.Exports)
		return &api.Error{Code: api.CodeTooMany, Message: "node " + x.s.o.Node + " has no room for another export of this client", RetryAfter: time.Second}
	}
	defer part.Release()
	if x.s.draining.Load() {
		return &api.Error{Code: api.CodeNotReady, Message: "node " + x.s.o.Node + " is stopping", Hint: "ask another node"}
	}
	ctx, cancel := x.contextWithin(api.Patience)
	defer cancel()
	head, snapshot, err := x.s.o.Export(ctx, &read, revisions == "true")
	if err != nil {
		return err
	}
	defer snapshot.Close(x.r.Context())
	x.record.Detach()
	x.w.Header().Set("Content-Type", ndjson)
	x.w.Header().Set("Cache-Control", "no-store")
	x.writeHeader(http.StatusOK)
	if x.r.Method == http.MethodHead {
		return nil
	}
	if err := x.streamExport(&head, snapshot, rate); err != nil {
		x.s.o.Log.Warn("export aborted", "table", name, "error", err)
		x.status = statusClientLeft // aborts the connection, so that any HTTP client notices
	}
	return nil
}

// checkBackupJob refuses the export of a backup job that is too old, because its backup would silently lack the
// settings that it does not know. No request names its release. But every job that writes complete backups sets a
// User-Agent, and the others send Go's default one, a rate, and no Accept-Encoding.
func checkBackupJob(r *http.Request, q url.Values) error {
	isFromTidalsClient := strings.HasPrefix(r.UserAgent(), "Go-http-client/") && r.Header.Get("Accept-Encoding") == ""
	if !isFromTidalsClient || !q.Has("rate") || q.Get("revisions") == "false" {
		return nil
	}

	return &api.Error{
		Code:    api.CodeConflict,
		Message: "this backup job is too old, and its backup would be incomplete: upgrade it to " + api.OldestRelease() + " or later",
		Hint:    "a program that wants only the rows passes no rate, or adds revisions=false",
	}
}

func exportRate(q url.Values) (int64, error) {
	if !q.Has("rate") {
		return api.DefaultExportRate, nil
	}
	rate, err := strconv.ParseInt(q.Get("rate"), 10, 64)
	if err != nil || rate < api.MinExportRate {
		return 0, apierr.BadRequest("query parameter rate is %q: want at least %d bytes a second", clip.Input(q.Get("rate")), api.MinExportRate)
	}
	return rate, nil
}

// streamExport writes the body of an export. It fails as soon as the client loses its grant, or the server
// drains: a stop does not wait for an export.
func (x *exchange) streamExport(head *api.Export, snapshot Snapshot, rate int64) error {
	allowed, release := x.s.o.Rows.WhileAllowed(x.r.Context(), kv.Caller{Principal: x.principal, Table: head.Table}, api.RoleReader)
	defer release()
	paced := &pacedWriter{x: x, control: http.NewResponseController(x.w), rate: rate, ended: allowed.Done(), cause: func() error { return context.Cause(allowed) }}
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancel(allowed)
	defer cancel()
	watcher.Go(func() { x.s.onDrain(ctx, func() { cancel(); _ = paced.control.SetWriteDeadline(time.Now()) }) })

	out := bufio.NewWriterSize(paced, exportChunk)
	if err := json.NewEncoder(out).Encode(head); err != nil {
		return err
	}
	var line []byte
	for _, term := range snapshot.Terms() {
		line = api.AppendLeaseTerm(line[:0], term)
		if _, err := out.Write(line); err != nil {
			return err
		}
	}
	var end api.ExportEnd
	for row, err := range snapshot.Rows(ctx) {
		if err != nil {
			return err
		}
		line = api.AppendChange(line[:0], &row)
		if _, err := out.Write(line); err != nil {
			return err
		}
		end.Rows++
	}
	if err := json.NewEncoder(out).Encode(end); err != nil {
		return err
	}
	return out.Flush()
}

// pacedWriter writes a response body at a limited rate.
type pacedWriter struct {
	x       *exchange
	control *http.ResponseController
	rate    int64           // bytes a second
	due     time.Time       // of the next chunk
	ended   <-chan struct{} // closed once the client has left or lost its grant
	cause   func() error    // nil before that
}

func (w *pacedWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		if earliest := time.Now().Add(-exportBurst); w.due.Before(earliest) {
			w.due = earliest
		}
		select {
		case <-time.After(time.Until(w.due)):
		case <-w.ended:
		}
		if err = w.cause(); err != nil {
			return written, err
		}
		_ = w.control.SetWriteDeadline(time.Now().Add(2 * kv.ChunkTimeout)) // fails on a connection without deadlines
		if w.x.s.draining.Load() {
			return written, errNodeStopping
		}
		var n int
		n, err = w.x.w.Write(p[written:min(len(p), written+exportChunk)])
		written += n
		w.x.record.Sent(n)
		w.due = w.due.Add(time.Duration(int64(n) * int64(time.Second) / w.rate))
	}
	return written, err
}
