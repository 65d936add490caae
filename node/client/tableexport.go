package client

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

// Export is a table's rows at one moment, as a node streams them. It must be closed.
type Export struct {
	api.Export

	Terms []api.LeaseTerm // the leases of a history table, with ExportOptions.Revisions

	endpoint string
	body     *watchedBody
	lines    *bufio.Scanner
}

// ExportOptions are the options of an export.
type ExportOptions struct {
	Rate  int64         // bytes per second; 0 means api.DefaultExportRate
	Local bool          // read a replica without a quorum; it may be stale
	Wait  time.Duration // limits the node's wait for a current replica; 0 means api.Patience
	// Revisions also asks for a history table's revision, its leases and each row's api.RowHead.
	// Such an export works even while the table is closed.
	Revisions bool
}

// ExportWith starts reading a table through an endpoint. The rows include every write acknowledged
// before the call, unless the export is local. The client's timeout applies to each read, not to
// the whole export.
func (c *Client) ExportWith(ctx context.Context, endpoint, table string, o ExportOptions) (*Export, error) {
	q := url.Values{}
	if o.Rate != 0 {
		q.Set("rate", strconv.FormatInt(o.Rate, 10))
	}
	if o.Local {
		q.Set("consistency", "local")
	}
	if o.Revisions {
		q.Set("revisions", "true")
	}
	ask := call{path: strings.TrimSuffix(tablePath(table)+"/export?"+q.Encode(), "?")}
	// Nodes take Go's default User-Agent as the sign of a backup job that is too old.
	ask.header = http.Header{"User-Agent": {"tidal"}}
	if o.Wait > 0 {
		ask.header.Set(api.HeaderTimeout, o.Wait.String())
	}
	ctx, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(c.o.Timeout, func() { cancel(&timeoutError{c.o.Timeout}) })
	defer timer.Stop()
	body, err := c.openBody(ctx, endpoint, ask)
	if err != nil {
		cancel(nil)
		return nil, err
	}
	e := &Export{endpoint: endpoint, body: &watchedBody{body, timer, c.o.Timeout, cancel}}
	e.lines = bufio.NewScanner(e.body)
	e.lines.Buffer(make([]byte, 64<<10), api.MaxRowLine)
	if err = e.readStart(); err != nil {
		e.Close()
		return nil, &EndpointError{Endpoint: endpoint, Err: err}
	}
	return e, nil
}

// readStart reads the lines before the rows.
func (e *Export) readStart() error {
	line, err := e.line()
	if err == nil {
		err = decode(line, &e.Export)
	}
	for err == nil && len(e.Terms) < e.Leases {
		if line, err = e.line(); err != nil {
			break
		}
		term, wrong := api.ParseLeaseLine(line, len(e.Terms)+2)
		if wrong != nil {
			return errors.New(api.AsError(wrong).Message)
		}
		e.Terms = append(e.Terms, term)
	}
	return err
}

// openBody returns the body of a successful GET.
func (c *Client) openBody(ctx context.Context, endpoint string, q call) (io.ReadCloser, error) {
	q.method = http.MethodGet
	q.bodyGap = wire.WatchHeartbeatEvery
	resp, err := c.open(ctx, c.currentPool(), endpoint, &q)
	if err != nil {
		return nil, asUnreachable(endpoint, err)
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, maxEvent))
	if err = errors.Join(err, resp.Body.Close()); err != nil {
		return nil, &EndpointError{Endpoint: endpoint, Err: err}
	}
	return nil, refusal(endpoint, http.MethodGet, &answer{status: resp.StatusCode, header: resp.Header, body: body})
}

// Rows yields the rows in key order, and can be used only once. A row's value is valid until the
// next row is yielded. An incomplete export ends with an *EndpointError.
func (e *Export) Rows(yield func(api.Change, error) bool) {
	if err := e.readRows(yield); err != nil {
		yield(api.Change{}, &EndpointError{Endpoint: e.endpoint, Err: fmt.Errorf("the export broke off: %w", err)})
	}
}

func (e *Export) readRows(yield func(api.Change, error) bool) error {
	for rows := int64(0); ; rows++ {
		line, err := e.line()
		if err != nil {
			return err
		}
		if !bytes.HasPrefix(line, []byte(api.RowLinePrefix)) {
			return e.end(line, rows)
		}
		row, err := api.ParseRowLine(line, int(rows)+e.Leases+2)
		if err != nil {
			return errors.New(api.AsError(err).Message)
		}
		if !yield(row, nil) {
			return nil
		}
	}
}

// end checks the last line.
func (e *Export) end(line []byte, rows int64) error {
	var end api.ExportEnd
	if err := decode(line, &end); err != nil {
		return err
	}
	if end.Rows != rows {
		return fmt.Errorf("%d of %d rows arrived", rows, end.Rows)
	}
	e.lines.Scan() // a body that is read to its end keeps the connection reusable
	return nil
}

func (e *Export) line() ([]byte, error) {
	if !e.lines.Scan() && e.lines.Err() == nil {
		return nil, io.ErrUnexpectedEOF
	}
	return e.lines.Bytes(), e.lines.Err()
}

// Close ends the export.
func (e *Export) Close() {
	_ = e.body.Close() // discards the rest
	e.body.cancel(nil)
}

// watchedBody cancels its request when a read blocks for too long.
type watchedBody struct {
	io.ReadCloser

	timer  *time.Timer
	limit  time.Duration
	cancel context.CancelCauseFunc
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.timer.Reset(b.limit)
	defer b.timer.Stop()
	return b.ReadCloser.Read(p)
}
