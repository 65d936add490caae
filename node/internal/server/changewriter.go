package server

import (
	"bufio"
	"encoding/json"
	"net"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/internal/kv"
	"tidal/node/internal/watch"
)

const (
	// stallAfter is the time from which the changes that a client has not read count against maxStalled.
	stallAfter = time.Second
	// maxStalled bounds the bytes that a node keeps for slow watchers. They have a budget of their own, so that they
	// cannot make the node refuse row requests.
	maxStalled = 128 << 20
	// changeBuffer is the size of a watch's write buffer.
	changeBuffer = 4 << 10
)

// changeWriter writes the lines of a watch, as NDJSON or as server-sent events. After a failed write it does nothing.
type changeWriter struct {
	x       *exchange
	nc      net.Conn // nil if unknown
	control *http.ResponseController
	out     *bufio.Writer
	sse     bool
}

func (x *exchange) newChangeWriter(nc net.Conn) *changeWriter {
	o := &changeWriter{x: x, nc: nc, control: http.NewResponseController(x.w), sse: x.accepts(eventStream)}
	o.out = bufio.NewWriterSize(o, changeBuffer)
	h := x.w.Header()
	if h.Set("Content-Type", ndjson); o.sse {
		h.Set("Content-Type", eventStream)
	}
	h.Set("Cache-Control", "no-store")
	return o
}

// Write implements io.Writer for the buffer, with a deadline for each chunk.
func (o *changeWriter) Write(p []byte) (written int, err error) {
	for written < len(p) && err == nil {
		_ = o.control.SetWriteDeadline(time.Now().Add(2 * bodyTimeout)) // fails on a connection without deadlines
		var n int
		n, err = o.x.w.Write(p[written:min(len(p), written+bodyChunk)])
		written += n
	}
	return written, err
}

// flush sends what was written, and reports whether all writes have succeeded.
func (o *changeWriter) flush() bool { return o.out.Flush() == nil && o.control.Flush() == nil }

func (o *changeWriter) text(s string) { _, _ = o.out.WriteString(s) } // flush reports the error

// begin starts the line of a version. event is its type as a server-sent event; "" is the default, message.
func (o *changeWriter) begin(event string, v api.Version) {
	if o.sse {
		if event != "" {
			o.text("event: " + event + "\n")
		}
		o.text("id: " + v.String() + "\ndata: ")
	}
	o.text(`{"version":"` + v.String() + `","changes":[`)
}

func (o *changeWriter) end(rest string) {
	if o.text(rest + "\n"); o.sse {
		o.text("\n")
	}
}

func (o *changeWriter) progress(v api.Version) {
	o.begin("progress", v)
	o.end("]}")
}

// events writes a line for each revision. It encodes one change at a time, because a revision can be very large.
func (o *changeWriter) events(n *watch.Notice) {
	defer o.chargeIfStalled(n)()
	for i := range n.Events {
		e := &n.Events[i]
		if i == 0 || e.Row.Modified != n.Events[i-1].Row.Modified {
			o.begin("", kv.Version(n.Header.Table, e.Row.Modified))
		} else {
			o.text(",")
		}
		change, _ := kv.ChangeOf(n.Header.Table, e).MarshalJSON() // never fails
		if _, err := o.out.Write(change); err != nil {
			return
		}
		if i == len(n.Events)-1 || e.Row.Modified != n.Events[i+1].Row.Modified {
			o.end("]}")
		}
	}
}

// chargeIfStalled charges a large notice to the budget of slow watchers if release is not called soon. If the budget
// is used up, it closes the connection; the client resumes after its last whole line.
func (o *changeWriter) chargeIfStalled(n *watch.Notice) (release func()) {
	size := 0
	for i := range n.Events {
		size += n.Events[i].Size() + rowBytes
	}
	if size < changeBuffer || o.nc == nil {
		return func() {}
	}
	budget := &o.x.s.stalled
	// Twice, for the encoded change. One huge revision must still get through.
	amount, charged := min(2*int64(size), budget.Limit/2), make(chan bool, 1)
	timer := time.AfterFunc(stallAfter, func() {
		err := budget.Reserve(amount)
		if charged <- err == nil; err != nil {
			_ = rawConn(o.nc).Close() // it may be closed already
		}
	})
	return func() {
		if !timer.Stop() && <-charged {
			budget.Release(amount)
		}
	}
}

// problem writes the last line of a watch that has failed.
func (o *changeWriter) problem(e *api.Error) {
	body, err := json.Marshal(problemOf(e))
	if err != nil {
		return
	}
	if o.sse {
		o.text("event: problem\ndata: ") // a browser has its own event called error
	}
	o.text(`{"error":` + string(body))
	o.end("}")
	o.flush()
}
