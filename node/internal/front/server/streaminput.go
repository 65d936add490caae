package server

import (
	"context"
	"fmt"
	"io"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
)

// callHead is the beginning of a call's frame that is decoded before the rest has arrived. It holds all of a request but
// its value.
const callHead = 4 << 10

// read processes frames until an error, which it returns.
func (st *stream) read(ctx context.Context) error {
	for {
		st.awaitOutput()
		// streamIdle applies between frames; frameReader sets the deadlines within a frame.
		if st.br.Buffered() < wire.FrameHeader {
			if err := st.setReadTimeout(streamIdle); err != nil {
				return err
			}
		}
		header, err := st.br.Peek(wire.FrameHeader)
		if err != nil {
			return err
		}
		if err = st.readFrame(ctx, header); err != nil {
			return err
		}
	}
}

// readFrame processes the next frame. It skips a call for which the node has no room, and refuses only that call.
func (st *stream) readFrame(ctx context.Context, header []byte) error {
	kind, stated := wire.ParseFrameHeader(header)
	size := int(min(stated, streamFrame+1))
	in := frameReader{st: st}
	var call *arrivingCall
	if kind == wire.FrameCall && size > callHead && size <= streamFrame && st.br.Buffered() < wire.FrameHeader+size {
		if err := st.setReadTimeout(bodyTimeout); err != nil {
			return err
		}
		head, err := st.br.Peek(wire.FrameHeader + callHead)
		if err != nil {
			return err
		}
		call = decodeCallHead(head[wire.FrameHeader:])
	}
	var payload []byte
	err := call.admit(st, size)
	if err == nil {
		kind, payload, err = wire.ReadFrame(&in, streamFrame)
		in.held.Release()
	}
	switch {
	case call != nil && api.CodeOf(err) == api.CodeTooMany:
		return st.skip(call, &in, wire.FrameHeader+size, api.AsError(err))
	case err != nil:
		return err
	case kind == wire.FramePing:
		return st.push(wire.AppendFrame(nil, wire.FramePong, nil), nil)
	case kind != wire.FrameCall:
		return fmt.Errorf("%w: a frame of kind %d is not allowed on a client's stream", wire.ErrMalformed, kind)
	}
	c, err := wire.DecodeCall(payload)
	if err == nil {
		st.dispatch(ctx, c)
	}
	return err
}

// arrivingCall is a call for a row whose value has not arrived yet.
type arrivingCall struct {
	id      uint64
	request *api.Request
}

// decodeCallHead returns nil for a head that it does not understand. The whole call gets that error.
func decodeCallHead(head []byte) *arrivingCall {
	c, err := wire.DecodeCall(head)
	if err != nil || c.Method != wire.ClientRow {
		return nil
	}
	q, err := wire.DecodeClientRequestHead(c.Payload)
	if err != nil {
		return nil
	}
	return &arrivingCall{c.ID, &q.Request}
}

// admit returns too-many-requests if the node is too busy for a large call. Other faults are left to the whole call.
func (c *arrivingCall) admit(st *stream, size int) error {
	if c == nil || size < kv.LargeBody {
		return nil
	}
	c.request.Principal = st.principal
	err := st.s.o.Rows.Admit(c.request, size)
	if api.CodeOf(err) != api.CodeTooMany {
		return nil
	}
	return err
}

// skip discards the rest of a call's frame, and refuses the call.
func (st *stream) skip(call *arrivingCall, in *frameReader, frameBytes int, refusal *api.Error) error {
	st.inFlight.Add(1)
	defer st.done()
	in.discards = true
	if _, err := io.CopyN(io.Discard, in, int64(frameBytes-in.total)); err != nil {
		return err
	}
	event, _ := callEvent(call.request.Op)
	st.refuse(call.id, event, refusal)
	return nil
}

// frameReader reads one frame with a deadline for each chunk. It charges a partly received frame
// to the body budget.
type frameReader struct {
	st          *stream
	total       int // bytes so far
	mark        int // bytes since the last deadline
	deadlineSet bool
	discards    bool // the bytes are not kept, and so not charged
	held        kv.Body
}

// Read implements io.Reader.
func (p *frameReader) Read(b []byte) (int, error) {
	if p.st.br.Buffered() == 0 && (!p.deadlineSet || p.mark >= bodyChunk) {
		if err := p.charge(); err != nil {
			return 0, err
		}
		p.deadlineSet, p.mark = true, 0
		if err := p.st.setReadTimeout(bodyTimeout); err != nil {
			return 0, err
		}
	}
	n, err := p.st.br.Read(b)
	p.mark += n
	p.total += n
	return n, err
}

// charge reserves the bytes that were read since the last deadline.
func (p *frameReader) charge() error {
	if p.mark == 0 || p.discards {
		return nil
	}
	if p.held.Held() == 0 {
		p.held = p.st.s.bodies.For("client/" + p.st.principal.Name)
	}
	return p.held.Reserve(p.mark)
}
