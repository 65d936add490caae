package peer

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
)

const (
	snapshotSilence = 60 * time.Second // timeout for reading or writing a part
	snapshotPing    = time.Second      // interval of the receiver's pings
	snapshotDead    = 10 * time.Second // the sender gives up after this long without a ping
)

var errExpired = errors.New("the other side's certificate expired")

// Inbound is a snapshot that a peer sends. Its methods are called by one
// goroutine.
type Inbound struct {
	s       *session
	silence time.Duration
	part    []byte     // the last part, whose buffer is reused
	writing sync.Mutex // serializes pings, Ready and the verdict
}

// Next returns the next part, which is valid until the next call. It times out after Options.SnapshotSilence.
func (in *Inbound) Next() ([]byte, error) {
	if err := in.s.conn.SetReadDeadline(time.Now().Add(in.silence)); err != nil {
		return nil, err
	}
	kind, payload, err := wire.ReadFrameInto(in.part, in.s.br, wire.MaxFrame)
	in.part = payload
	if errors.Is(err, io.EOF) {
		return nil, errClosedByPeer
	}
	if err == nil && kind != wire.FrameSnapshot {
		return nil, unexpected(kind)
	}
	return payload, err
}

// Ready lets the sender continue after the first part. parts is the number of parts received on
// earlier connections.
func (in *Inbound) Ready(parts uint64) error {
	if parts == 0 {
		return in.write(wire.FramePong, nil)
	}
	return in.write(wire.FramePong, wire.AppendUvarint(nil, parts))
}

// Close ends the connection. It may be called from any goroutine.
func (in *Inbound) Close() { in.s.close(errClosed) }

func (in *Inbound) write(kind wire.FrameKind, payload []byte) error {
	in.writing.Lock()
	defer in.writing.Unlock()
	return in.s.writeAll(wire.AppendFrame(nil, kind, payload), writeTimeout)
}

// keepAlive pings the sender until ctx ends.
func (in *Inbound) keepAlive(ctx context.Context) {
	t := time.NewTicker(snapshotPing)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			if err := in.write(wire.FramePing, nil); err != nil {
				in.s.close(err)
				return
			}
		case <-ctx.Done():
			return
		}
	}
}

// serveSnapshot passes an inbound snapshot to Options.Snapshot, and sends the result as a verdict.
func (t *Transport) serveSnapshot(ctx context.Context, s *session) error {
	if t.o.Snapshot == nil {
		return errors.New("this node takes no snapshots")
	}
	ctx, expire := s.untilExpiry(ctx)
	defer expire()
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(ctx, func() { s.close(context.Cause(ctx)) })
	in := &Inbound{s: s, silence: t.o.SnapshotSilence}
	s.tap.onSlowFrame = func() {
		_ = s.conn.SetReadDeadline(time.Now().Add(in.silence)) // the read reports a closed connection
	}
	var wg sync.WaitGroup
	wg.Go(func() { in.keepAlive(ctx) })
	wg.Go(func() { // the session may be closed while the snapshot is queued
		select {
		case <-s.done:
			cancel(s.cause())
		case <-ctx.Done():
		}
	})
	err := t.o.Snapshot(ctx, s.remote, in)
	stop()
	var verdict []byte
	if err != nil {
		verdict = wire.AppendError(nil, refuseSnapshot(err))
	}
	werr := in.write(wire.FrameVerdict, verdict)
	cancel(errClosed)
	wg.Wait()
	return errors.Join(err, werr, errClosed)
}

// refuseSnapshot converts a receive error into a verdict for the sender.
func refuseSnapshot(err error) *api.Error {
	if e, ok := errors.AsType[*api.Error](err); ok {
		return e
	}
	return &api.Error{Code: api.CodeNotReady, Message: err.Error()}
}

// Ship sends a snapshot to a peer over a new connection. next returns the parts, then io.EOF.
// After the first part, Ship waits for the peer's Inbound.Ready and passes its argument to ready.
// It returns nil once the peer has stored the snapshot. The error wraps ErrUnreachable if nothing
// was delivered, wraps ErrBroken if the connection failed later, and is an *api.Error if the peer
// refused.
func (t *Transport) Ship(ctx context.Context, to string, next func() ([]byte, error), ready func(parts uint64) error) error {
	ls := t.peer(to)
	if ls == nil {
		return fmt.Errorf("%w: no address is known for node %s", ErrUnreachable, to)
	}
	s, err := t.dial(ctx, ls.call.address(), to, wire.ConnSnapshot)
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	ctx, expire := s.untilExpiry(ctx)
	defer expire()
	stop := context.AfterFunc(ctx, func() { s.close(context.Cause(ctx)) })
	defer stop()
	out := &outbound{s: s, silence: t.o.SnapshotSilence, turn: make(chan uint64, 1), end: make(chan error, 1)}
	var wg sync.WaitGroup
	wg.Go(out.listen)
	err = out.send(next, ready)
	s.close(errClosed)
	wg.Wait()
	return err
}

// untilExpiry returns a context that ends when the remote's certificate expires.
func (s *session) untilExpiry(ctx context.Context) (context.Context, context.CancelFunc) {
	if s.expires.IsZero() {
		return ctx, func() {}
	}
	return context.WithDeadlineCause(ctx, s.expires, errExpired)
}

// outbound is a snapshot that is being sent.
type outbound struct {
	s       *session
	silence time.Duration
	turn    chan uint64 // capacity 1: the argument of the peer's Inbound.Ready
	end     chan error  // capacity 1: the result of the transfer
}

// send sends all parts and waits for the verdict.
func (o *outbound) send(next func() ([]byte, error), ready func(uint64) error) error {
	var frame []byte
	for first := true; ; first = false {
		part, err := next()
		if errors.Is(err, io.EOF) {
			return <-o.end
		}
		if err != nil {
			return err
		}
		frame = wire.AppendFrame(frame[:0], wire.FrameSnapshot, part)
		if err := o.s.writeAll(frame, o.silence); err != nil {
			select {
			case end := <-o.end: // the verdict explains more than the write error
				return end
			case <-time.After(time.Second):
				return fmt.Errorf("%w: %w", ErrBroken, err)
			}
		}
		if !first {
			continue
		}
		select {
		case parts := <-o.turn:
			if err := ready(parts); err != nil {
				return err
			}
		case end := <-o.end:
			return end
		}
	}
}

// listen reads the peer's frames until the verdict or a connection error.
func (o *outbound) listen() {
	err := o.awaitVerdict()
	if _, refused := errors.AsType[*api.Error](err); err != nil && !refused {
		err = fmt.Errorf("%w: %w", ErrBroken, err)
	}
	o.s.close(errClosed)
	o.end <- err
}

func (o *outbound) awaitVerdict() error {
	for turned := false; ; {
		if err := o.s.conn.SetReadDeadline(time.Now().Add(snapshotDead)); err != nil {
			return err
		}
		kind, payload, err := wire.ReadFrame(o.s.br, wire.MaxVerdict)
		switch {
		case errors.Is(err, io.EOF):
			return errClosedByPeer
		case err != nil:
			return err
		case kind == wire.FramePing:
		case kind == wire.FramePong && !turned:
			turned = true
			parts, _ := binary.Uvarint(payload) // 0 for an empty payload
			o.turn <- parts
		case kind == wire.FrameVerdict && len(payload) == 0:
			return nil
		case kind == wire.FrameVerdict:
			refusal, err := wire.DecodeError(payload)
			if err != nil {
				return err
			}
			return refusal
		default:
			return unexpected(kind)
		}
	}
}
