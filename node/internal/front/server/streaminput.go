package server

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/traffic"
)

// frameHead is the part of a frame that must arrive before the whole gets its memory, so that a length alone causes no large
// allocation. It holds all of a call but its value, and fits into the stream's buffer.
const frameHead = bodyChunk / 2

// pongEvery is well below the 3 s of silence after which the Go client ends a stream.
const pongEvery = 500 * time.Millisecond

// streamSlotWait is how long a large call may wait for its slot. The stream's later calls and pings wait as long.
const streamSlotWait = 2 * time.Second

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
	var buf []byte
	var held kv.Body
	var slot *kv.Slot
	var record *traffic.Request // of a large call, whose arrival is a part of its load
	_, stated := wire.ParseFrameHeader(header)
	if stated > frameHead && stated <= streamFrame { // ReadFrameInto refuses a larger one
		size := int(stated)
		call, err := st.peekCall()
		if err != nil {
			return err
		}
		if call.request != nil {
			record = st.track(call.request.Table, size)
		}
		held = st.s.bodies.For("client/" + st.principal.Name)
		var refusal error
		slot, refusal = st.admitArriving(record.Into(ctx), call, &held, size)
		if refusal != nil {
			return st.skip(ctx, call, record, size, refusal)
		}
		buf = make([]byte, size)
	}
	kind, payload, err := wire.ReadFrameInto(buf, &frameReader{st: st}, streamFrame)
	held.Release() // a call charges its value to its table
	slot.Arrived()
	switch {
	case err != nil:
		slot.Release()
		record.End(nil)
		return err
	case kind == wire.FramePing:
		return st.pong()
	case kind != wire.FrameCall:
		return fmt.Errorf("%w: a frame of kind %d is not allowed on a client's stream", wire.ErrMalformed, kind)
	}
	c, err := wire.DecodeCall(payload)
	if err == nil {
		st.dispatch(ctx, streamCall{c, record, slot})
	}
	return err
}

// track begins the record of a call with so many bytes.
func (st *stream) track(table string, bytes int) *traffic.Request {
	record := st.s.o.Rows.Track(traffic.Origin{Client: st.principal.Name, Address: st.address, Table: table}, time.Now())
	record.Received(bytes)
	return record
}

// arrivingCall is a call whose value has not arrived yet. Its request is nil unless the frame is a valid call for a row.
type arrivingCall struct {
	id      uint64
	timeout time.Duration // 0: none
	request *api.Request
}

// peekCall waits for the head of the next frame. It leaves the error of a malformed one to the whole frame.
func (st *stream) peekCall() (call arrivingCall, err error) {
	if err = st.setReadTimeout(bodyTimeout); err != nil {
		return call, err
	}
	head, err := st.br.Peek(wire.FrameHeader + frameHead)
	if err != nil {
		return call, err
	}
	kind, _ := wire.ParseFrameHeader(head)
	c, badCall := wire.DecodeCall(head[wire.FrameHeader:])
	q, badRequest := wire.DecodeClientRequestHead(c.Payload)
	if kind == wire.FrameCall && badCall == nil && c.Method == wire.ClientRow && badRequest == nil {
		q.Principal = st.principal
		call = arrivingCall{c.ID, c.Timeout, &q.Request}
	}
	return call, nil
}

// admitArriving reserves the memory of a frame, or returns too-many-requests. Other faults are left to the whole call.
//
// A large call waits for a slot only if the stream is otherwise idle. A busy stream reads one body at a time anyway, and a
// wait would delay its other callers.
func (st *stream) admitArriving(ctx context.Context, call arrivingCall, held *kv.Body, size int) (slot *kv.Slot, err error) {
	if call.request != nil && size >= kv.LargeBody {
		err = st.s.o.Rows.Admit(call.request, size)
		if err == nil && st.inFlight.Load() == 0 {
			slot, err = st.awaitSlot(ctx, call, size)
		}
		if api.CodeOf(err) == api.CodeTooMany {
			return nil, err
		}
	}
	if err = held.Reserve(size); err != nil {
		slot.Release()
		return nil, err
	}
	return slot, nil
}

// awaitSlot leaves a frame in its client until it is its turn. The call counts as in progress, so that a drain waits for it.
func (st *stream) awaitSlot(ctx context.Context, call arrivingCall, size int) (*kv.Slot, error) {
	st.inFlight.Add(1)
	defer st.done()
	st.s.begin()
	defer st.s.end()
	pong := time.AfterFunc(streamSlotWait/2, func() { _ = st.pong() }) // fails only on a closed stream
	defer pong.Stop()
	return st.s.o.Rows.AwaitSlot(ctx, call.request.Table, size, min(slotWait(call.timeout), streamSlotWait))
}

// frameReader reads one frame with a deadline for each chunk.
type frameReader struct {
	st     *stream
	mark   int       // bytes since the last deadline
	pongAt time.Time // zero before the first deadline
}

// Read implements io.Reader.
func (p *frameReader) Read(b []byte) (int, error) {
	if p.st.br.Buffered() == 0 && (p.pongAt.IsZero() || p.mark >= bodyChunk) {
		if err := p.beginChunk(); err != nil {
			return 0, err
		}
	}
	n, err := p.st.br.Read(b)
	p.mark += n
	return n, err
}

// beginChunk sets the deadline. While a frame takes long it also sends pongs: the client's pings wait behind the frame,
// and it would take a busy node for a dead one.
func (p *frameReader) beginChunk() error {
	p.mark = 0
	switch now := time.Now(); {
	case p.pongAt.IsZero():
		p.pongAt = now.Add(pongEvery)
	case now.After(p.pongAt):
		p.pongAt = now.Add(pongEvery)
		if err := p.st.pong(); err != nil {
			return err
		}
	}
	return p.st.setReadTimeout(bodyTimeout)
}

func (st *stream) pong() error { return st.push(wire.AppendFrame(nil, wire.FramePong, nil), nil) }
