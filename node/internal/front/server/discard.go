package server

import (
	"context"
	"io"
	"net/http"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/traffic"
)

// Limits for draining a refused body, which lets the client read the response.
const (
	maxDiscard = 64 << 20
	discardFor = 10 * time.Second
	// cheapDiscard is the size up to which draining a body costs less than the handshake of a new connection.
	cheapDiscard = 2 << 20
	// discardRate is the bytes a second that a node drains of the bodies of a flood.
	discardRate = 16 << 20
)

// refuseBody disposes of the body of a request that fails with a code. discardAfterAnswer must follow the response.
//
// Most clients stop sending and close their connection when a response comes early. The others read it only after they have
// sent all, and would lose it if the node closed the connection.
func (x *exchange) refuseBody(code api.Code) {
	x.held.Release()
	switch {
	case code == api.CodeTooLarge, code == api.CodeTooMany && x.r.ContentLength > cheapDiscard:
		_ = http.NewResponseController(x.w).EnableFullDuplex() // a lane has read the whole body
		x.answersFirst = true
	case code == api.CodeTooMany:
		x.discardBody()
	}
}

// discardAfterAnswer drains a body that refuseBody has left.
func (x *exchange) discardAfterAnswer() {
	if x.answersFirst {
		_ = http.NewResponseController(x.w).Flush() // the client may have left
		x.discardBody()
	}
}

func (x *exchange) discardBody() {
	if x.r.Body == nil || x.r.ContentLength == 0 || x.bodyRead.Load() {
		return
	}
	if len(x.r.Header["Expect"]) > 0 && !x.bodyBegun { // the client waits for 100 Continue
		return
	}
	_ = http.NewResponseController(x.w).SetReadDeadline(time.Now().Add(discardFor))
	_, _ = io.CopyN(io.Discard, x.input(), maxDiscard) // after an error, net/http closes the connection
}

// paceDiscard delays the refusal of a large body that refuseBody will drain. The refusal must come in time, so the body is
// drained also without a turn.
func (x *exchange) paceDiscard() {
	bytes := int(x.r.ContentLength)
	if bytes < 0 { // unknown
		bytes = api.MaxValue
	}
	if bytes < bodyChunk || bytes > cheapDiscard || !x.waiters().Enter() {
		return
	}
	defer x.waiters().Leave()
	x.s.awaitDiscardTurn(x.r.Context(), bytes, uploadWait(x.timeout)*3/4)
}

// awaitDiscardTurn reports whether a body's turn to be drained has come within a time. The waits of a flood end together, and
// its bodies would take all processors. A turn ends by the clock, so that a slow client cannot prolong it.
func (s *Server) awaitDiscardTurn(ctx context.Context, bytes int, wait time.Duration) bool {
	select {
	case s.discards <- struct{}{}:
		time.AfterFunc(time.Duration(bytes)*time.Second/discardRate, func() { <-s.discards })
		return true
	case <-time.After(wait):
	case <-ctx.Done():
	}
	return false
}

// skip refuses the call in the next frame, and discards the frame. Without a call to answer, the refusal ends the stream.
// A stream with other calls in progress does not wait for its turn.
func (st *stream) skip(ctx context.Context, call arrivingCall, record *traffic.Request, size int, refusal error) error {
	if call.request == nil {
		return refusal
	}
	alone := st.inFlight.Add(1) == 1
	defer st.done()
	defer record.End(api.AsError(refusal))
	event, _ := callEvent(call.request.Op)
	if !alone || st.s.awaitDiscardTurn(ctx, size, pongEvery) {
		err := st.discardFrame(size)
		if err == nil {
			st.refuse(call.id, event, api.AsError(refusal))
		}
		return err
	}
	st.refuse(call.id, event, api.AsError(refusal))
	return st.discardLater(ctx, size)
}

func (st *stream) discardFrame(size int) error {
	_, err := io.CopyN(io.Discard, &frameReader{st: st}, int64(wire.FrameHeader+size))
	return err
}

// discardLater discards a frame in its turn, or ends the stream after discardFor. It asks the client to reconnect, so that
// the client sends no further calls behind the frame, and need not send the rest of it.
func (st *stream) discardLater(ctx context.Context, size int) error {
	st.goAway()
	for range discardFor / pongEvery {
		if st.s.awaitDiscardTurn(ctx, size, pongEvery) {
			return st.discardFrame(size)
		}
		if st.ending.Load() || ctx.Err() != nil {
			break
		}
		if err := st.pong(); err != nil {
			return err
		}
	}
	return errStreamEnded
}
