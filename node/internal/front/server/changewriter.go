package server

import (
	"context"
	"encoding/json"
	"net/http"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/watch"
	"tidal/node/internal/sys/answer"
)

// changeWriter writes the lines of a watch, as NDJSON or as server-sent events. After a failed write it does nothing.
type changeWriter struct {
	x   *exchange
	out *answer.Writer
	sse bool
}

func (x *exchange) newChangeWriter(ctx context.Context) *changeWriter {
	x.trackClient() // small events can fill the buffers before a large one
	o := &changeWriter{x: x, sse: x.accepts(eventStream)}
	o.out = x.reservation.NewWriter(ctx, o.send)
	h := x.w.Header()
	h.Set("Content-Type", ndjson)
	if o.sse {
		h.Set("Content-Type", eventStream)
	}
	h.Set("Cache-Control", "no-store")
	return o
}

func (o *changeWriter) send(part []byte, last bool) error {
	expectRead(o.x.w) // the server's own deadline would end a long watch
	err := o.x.send(part)
	if err != nil || !last {
		return err
	}
	return http.NewResponseController(o.x.w).Flush()
}

// flush sends what was written and gives back its memory. It reports whether all writes have succeeded.
func (o *changeWriter) flush() bool {
	defer o.x.reservation.Release()
	return o.out.Flush() == nil
}

// begin starts the line of a version. event is its type as a server-sent event; "" is the default, message.
func (o *changeWriter) begin(event string, v api.Version) {
	if o.sse {
		if event != "" {
			o.out.Text("event: " + event + "\n")
		}
		o.out.Text("id: " + v.String() + "\ndata: ")
	}
	o.out.Text(`{"version":"` + v.String() + `","changes":[`)
}

func (o *changeWriter) end(rest string) {
	o.out.Text(rest + "\n")
	if o.sse {
		o.out.Text("\n")
	}
}

func (o *changeWriter) progress(v api.Version) {
	o.begin("progress", v)
	o.end("]}")
}

// events writes a line for each revision. It encodes one change at a time, because a revision can be very large.
func (o *changeWriter) events(n *watch.Notice) {
	for i := range n.Events {
		e := &n.Events[i]
		if i == 0 || e.Row.Modified != n.Events[i-1].Row.Modified {
			o.begin("", kv.Version(n.Header.Table, e.Row.Modified))
		} else {
			o.out.Text(",")
		}
		change, _ := kv.ChangeOf(n.Header.Table, e).MarshalJSON() // never fails
		o.out.Bytes(change)
		if o.out.Failed() {
			return
		}
		if i == len(n.Events)-1 || e.Row.Modified != n.Events[i+1].Row.Modified {
			o.end("]}")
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
		o.out.Text("event: problem\ndata: ") // a browser has its own event called error
	}
	o.out.Text(`{"error":` + string(body))
	o.end("}")
	o.flush()
}
