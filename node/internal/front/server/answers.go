package server

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"strconv"
	"time"

	"tidal/node/api"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/socket"
)

// Answers returns the state of the budget of answers.
func (s *Server) Answers() answer.Usage { return s.o.Rows.Answers().Usage() }

// reserving gives the exchange a reservation for an answer from a table, and returns the context that carries it.
func (x *exchange) reserving(ctx context.Context, table string) context.Context {
	x.reservation = x.s.o.Rows.Answers().Reserve(quota.Holder{Client: x.principal, Table: table})
	return answer.With(ctx, x.reservation)
}

// clientOf returns the receiver of the answers on a connection, or nil if that is unknown.
func clientOf(nc net.Conn) *answer.Client {
	if nc == nil {
		return nil
	}
	return answer.NewClient(answerConn{nc})
}

// answerConn implements answer.Connection.
type answerConn struct{ net.Conn }

// Abort spares the other requests of a shared connection.
func (c answerConn) Abort() { abort(c.Conn) }

func (c answerConn) LimitUnsent() { socket.LimitUnsent(rawConn(c.Conn), 2*answer.ChunkBytes) }

// trackClient makes the response count towards the client's rate of reading.
func (x *exchange) trackClient() {
	nc, _ := x.r.Context().Value(connKey{}).(net.Conn)
	x.client = clientOf(nc)
}

// send writes a part of the response's body.
func (x *exchange) send(part []byte) error {
	if x.client == nil && x.reservation.Bytes() > 0 {
		x.trackClient()
	}
	isWatch := x.route == changesPath
	if !isWatch && len(part) > answer.FreeBytes && x.download == nil {
		x.download = x.beginTransfer(Download)
	}
	x.record.Sent(len(part))
	return x.reservation.Send(x.client, timedWriter{x.w}, part)
}

// timedWriter gives a client a deadline for each whole chunk.
type timedWriter struct{ w http.ResponseWriter }

// Write implements io.Writer.
func (t timedWriter) Write(chunk []byte) (int, error) {
	if len(chunk) == answer.ChunkBytes {
		expectRead(t.w)
	}
	return t.w.Write(chunk)
}

// expectRead sets the deadline of the next write: twice kv.ChunkTimeout, because net/http may first wait for the rest of the
// request's body.
func expectRead(w http.ResponseWriter) {
	_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(2 * kv.ChunkTimeout)) // fails only on connections without deadlines
}

// largeJSON answers with the JSON document that encode writes. Only a small one gets a Content-Length.
func (x *exchange) largeJSON(encode func(*answer.Writer)) {
	h := x.w.Header()
	h.Set("Cache-Control", "no-store")
	h.Set("Content-Type", "application/json")
	out := x.reservation.NewWriter(x.r.Context(), func(part []byte, last bool) error {
		if !x.wrote && last {
			h.Set("Content-Length", strconv.Itoa(len(part)))
		}
		if !x.wrote {
			x.writeHeader(http.StatusOK)
		}
		return x.send(part)
	})
	encode(out)
	out.Text("\n")
	_ = out.Flush() // the client has disconnected or timed out, so it cannot be told
}

// The functions below write what json.Marshal would, without holding all of the text.

func writeTxnResult(out *answer.Writer, r *api.TxnResult) {
	out.Text(fmt.Sprintf(`{"succeeded":%t,"version":`, r.Succeeded))
	writeItem(out, &r.Version)
	out.Text(`,"results":`)
	writeList(out, r.Results, writeOperationResult)
	if r.Incomplete {
		out.Text(`,"incomplete":true`)
	}
	out.Text("}")
}

func writeOperationResult(out *answer.Writer, r *api.OperationResult) {
	if r.Rows == nil {
		writeItem(out, r)
		return
	}
	out.Text(`{"rows":`)
	writeList(out, r.Rows, writeItem)
	if r.More {
		out.Text(`,"more":true`)
	}
	out.Text("}")
}

func writeLease(out *answer.Writer, l *api.TableLease) {
	out.Text(fmt.Sprintf(`{"id":"%s","ttl_seconds":%d,"remaining_seconds":%d`, l.ID, l.TTL, l.Remaining))
	if len(l.Keys) > 0 {
		out.Text(`,"keys":`)
		writeList(out, l.Keys, writeItem)
	}
	if len(l.BinaryKeys) > 0 {
		out.Text(`,"keys_base64":`)
		writeList(out, l.BinaryKeys, writeItem)
	}
	out.Text("}")
}

func writeLockList(out *answer.Writer, l *api.LockList) {
	out.Text(`{"locks":`)
	writeList(out, l.Locks, writeItem)
	out.Text("}")
}

func writeList[T any](out *answer.Writer, items []T, write func(*answer.Writer, *T)) {
	out.Text("[")
	for i := 0; i < len(items) && !out.Failed(); i++ {
		if i > 0 {
			out.Text(",")
		}
		write(out, &items[i])
	}
	out.Text("]")
}

func writeItem[T any](out *answer.Writer, item *T) {
	text, _ := json.Marshal(item) //nolint:errchkjson // no type of an answer fails
	out.Bytes(text)
}
