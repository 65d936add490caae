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
	// discardRate is the bytes a second of larger frames that a node drains on streams that are otherwise idle.
	discardRate = 16 << 20
)

// refuseBody disposes of the body of a request that fails with a code. discardAfterAnswer must follow the response.
//
// Most clients stop sending and close their connection when a response comes early. The others read it only after they have
// sent all, and would lose it if the node closed the connection.
func (x *exchange) refuseBody(code api.Code) {
	x.slot.Release()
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
	if x.r.Body == nil || x.r.ContentLength == 0 || x.bodyRead {
		return
	}
	if len(x.r.Header["Expect"]) > 0 && x.held.Held() == 0 { // the client waits for 100 Continue
		return
	}
	_ = http.NewResponseController(x.w).SetReadDeadline(time.Now().Add(discardFor))
	_, _ = io.CopyN(io.Discard, x.input(), maxDiscard) // after an error, net/http closes the connection
}

// skip refuses the call in the next frame, and discards the frame. Without a call to answer, the refusal ends the stream.
func (st *stream) skip(ctx context.Context, call arrivingCall, record *traffic.Request, size int, refusal error) error {
	if call.request == nil {
		return refusal
	}
	alone := st.inFlight.Add(1) == 1
	defer st.done()
	defer record.End(api.AsError(refusal))
	refuse := func() {
		event, _ := callEvent(call.request.Op)
		st.refuse(call.id, event, api.AsError(refusal))
	}
	if !alone || size <= cheapDiscard {
		err := st.discardFrame(size)
		if err == nil {
			refuse()
		}
		return err
	}
	refuse()
	if err := st.awaitDiscard(ctx, size); err != nil {
		return err
	}
	return st.discardFrame(size)
}

func (st *stream) discardFrame(size int) error {
	_, err := io.CopyN(io.Discard, &frameReader{st: st}, int64(wire.FrameHeader+size))
	return err
}

// awaitDiscard waits for the stream's turn to discard a frame. A client that must wait is asked to reconnect, so that it
// sends no further calls behind the frame, and need not send the rest of it.
func (st *stream) awaitDiscard(ctx context.Context, size int) error {
	pongs := time.NewTicker(pongEvery)
	defer pongs.Stop()
	giveUp := time.After(discardFor)
	for !st.ending.Load() {
		select {
		case st.s.discards <- struct{}{}:
			time.AfterFunc(time.Duration(size)*time.Second/discardRate, func() { <-st.s.discards })
			return nil
		case <-pongs.C:
			st.goAway()
			if err := st.pong(); err != nil {
				return err
			}
		case <-giveUp:
			return errStreamEnded
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return errStreamEnded
}
