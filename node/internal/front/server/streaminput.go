package server

import (
	"context"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/rows/kv"
	"tidal/node/internal/rows/traffic"
	"tidal/node/internal/sys/quota"
)

// frameHead is the part of a frame that must arrive before the whole gets its memory, so that a length alone causes no large
// allocation. It holds all of a call but its value, and fits into the stream's buffer.
const frameHead = bodyChunk / 2

// pongEvery is well below the 3 s of silence after which the Go client ends a stream.
const pongEvery = 500 * time.Millisecond

// streamUploadWait is the time for which a large call may wait unread. The stream's later calls and pings wait as long.
const streamUploadWait = 2 * time.Second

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
	var body kv.Body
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
		var refusal error
		body, refusal = st.receiveLarge(record.Into(ctx), call, size)
		if refusal != nil {
			return st.skip(ctx, call, record, size, refusal)
		}
		buf = make([]byte, size)
		upload := st.s.transfers.begin(st.conn, Upload)
		defer upload.End()
	}
	kind, payload, err := wire.ReadFrameInto(buf, &frameReader{st: st}, streamFrame)
	if err == nil && kind == wire.FrameCall {
		var c wire.Call
		if c, err = wire.DecodeCall(payload); err == nil {
			st.dispatch(ctx, streamCall{c, record, body})
			return nil
		}
	}
	body.Release()
	record.End(nil)
	switch {
	case err != nil:
		return err
	case kind == wire.FramePing:
		return st.pong()
	}
	return fmt.Errorf("%w: a frame of kind %d is not allowed on a client's stream", wire.ErrMalformed, kind)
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
	if err = st.setReadTimeout(kv.ChunkTimeout); err != nil {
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

// receiveLarge leaves a frame in its client until it may be read, or returns too-many-requests. Other faults are left to the
// whole call. The call counts as in progress meanwhile, so that a drain waits for it.
func (st *stream) receiveLarge(ctx context.Context, call arrivingCall, size int) (kv.Body, error) {
	a := st.arrival("", size, call.timeout)
	if call.request != nil && st.s.o.Rows.Check(call.request) == nil {
		a.Holder.Table = call.request.Table
	}
	busy := st.inFlight.Add(1) > 1
	defer st.done()
	if busy { // a wait would delay the stream's other callers
		a.Waiters = make(kv.Waiters)
	} else {
		a.MaxWait = min(a.MaxWait, streamUploadWait)
	}
	st.s.begin()
	defer st.s.end()
	pong := time.AfterFunc(streamUploadWait/2, func() { _ = st.pong() }) // fails only on a closed stream
	defer pong.Stop()
	return st.receive(ctx, a)
}

func (st *stream) arrival(table string, size int, timeout time.Duration) kv.Arrival {
	return kv.Arrival{Holder: quota.Holder{Client: st.principal, Table: table}, Size: size, MaxWait: uploadWait(timeout)}
}

// receive returns a body with all of its memory.
func (st *stream) receive(ctx context.Context, a kv.Arrival) (kv.Body, error) {
	body, err := st.s.o.Rows.Receive(a)
	if err == nil {
		err = body.Grow(ctx, a.Size)
	}
	if err != nil {
		body.Release()
	}
	return body, err
}

// frameReader reads one frame with a deadline for each chunk.
type frameReader struct {
	st     *stream
	mark   int       // bytes since the last deadline
	pongAt time.Time // zero before the first deadline
}

// Read implements io.Reader.
func (p *frameReader) Read(b []byte) (int, error) {
	if p.st.br.Buffered() == 0 {
		if err := p.prepareWait(); err != nil {
			return 0, err
		}
	}
	n, err := p.st.br.Read(b)
	p.mark += n
	return n, err
}

// prepareWait sets the deadline of a new chunk. While a frame takes long it also sends pongs: the client's pings wait behind the frame,
// and it would take a busy node for a dead one.
func (p *frameReader) prepareWait() error {
	newChunk := p.pongAt.IsZero() || p.mark >= bodyChunk
	switch now := time.Now(); {
	case p.pongAt.IsZero():
		p.pongAt = now.Add(pongEvery)
	case now.After(p.pongAt):
		p.pongAt = now.Add(pongEvery)
		if err := p.st.pong(); err != nil {
			return err
		}
	}
	if !newChunk {
		return nil
	}
	p.mark = 0
	return p.st.setReadTimeout(kv.ChunkTimeout)
}

// pong also says whether the node is cut off.
func (st *stream) pong() error {
	return st.push(wire.AppendFrame(nil, wire.FramePong, []byte(st.s.heartbeatState())), nil)
}
