package forward

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/format/history"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/answer"
)

// Only history tables give answers above partBytes. Small requests on the
// same connection pass between the parts.
const partBytes = 4 << 20

// abandonTimeout is the time for which a request that has failed waits to free its answer on the owner.
const abandonTimeout = 250 * time.Millisecond

// largeAnswers keeps the answers that do not fit in one reply, until they are fetched or their requests have ended.
type largeAnswers struct {
	mu   sync.Mutex
	kept map[[16]byte]keptAnswer
}

type keptAnswer struct {
	pieces      [][]byte // of its encoding
	reservation *answer.Reservation
	expiry      *time.Timer
}

// keep stores an answer with its memory, and returns its end.
func (l *largeAnswers) keep(pieces [][]byte, reservation *answer.Reservation) wire.AnswerPart {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.kept == nil {
		l.kept = map[[16]byte]keptAnswer{}
	}
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	l.kept[id] = keptAnswer{pieces, reservation, time.AfterFunc(api.Patience, func() { l.forget(id) })}
	end := wire.AnswerPart{ID: id}
	for _, piece := range pieces {
		end.Bytes += uint64(len(piece))
	}
	return end
}

func (l *largeAnswers) forget(id [16]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a, ok := l.kept[id]; ok {
		a.expiry.Stop()
		a.reservation.Release()
		delete(l.kept, id)
	}
}

// part answers wire.MethodAnswerPart.
func (l *largeAnswers) part(payload []byte) ([]byte, error) {
	p, err := wire.DecodeAnswerPart(payload)
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	pieces := l.kept[p.ID].pieces
	l.mu.Unlock()
	for i, piece := range pieces {
		if p.Bytes >= uint64(len(piece)) {
			p.Bytes -= uint64(len(piece))
			continue
		}
		rest := piece[p.Bytes:]
		if i == len(pieces)-1 && len(rest) <= partBytes {
			l.forget(p.ID)
		}
		return rest[:min(len(rest), partBytes)], nil
	}
	return nil, &api.Error{Code: api.CodeNotFound, Message: "the answer has expired"}
}

// fetch returns the encoded answer that a reply stands for. It waits for memory while the owner keeps the answer, which
// is too costly to read twice.
func (c Client) fetch(ctx context.Context, node string, reply []byte, memory int) ([]byte, error) {
	end, err := wire.DecodeAnswerPart(reply)
	if err != nil {
		return nil, err
	}
	size := int(min(end.Bytes, 2*history.MaxAnswer))
	memory = max(memory, size)
	err = answer.From(ctx).CheckSize(memory) // the owner may have more memory than this node
	if err == nil {
		err = answer.From(ctx).Await(ctx, memory)
	}
	var encoded []byte
	if err == nil {
		encoded, err = c.fetchParts(ctx, node, end.ID, size)
	}
	if err != nil {
		c.abandon(ctx, node, end)
	}
	return encoded, err
}

func (c Client) fetchParts(ctx context.Context, node string, id [16]byte, size int) ([]byte, error) {
	encoded := make([]byte, 0, size)
	for len(encoded) < size {
		part, err := c.fetchPart(ctx, node, wire.AnswerPart{ID: id, Bytes: uint64(len(encoded))})
		if err == nil && len(part) == 0 {
			err = errors.New("it is empty")
		}
		if err != nil {
			return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: "a part of the owner's answer did not arrive: " + err.Error()}
		}
		encoded = append(encoded, part...)
	}
	return encoded, nil
}

func (c Client) fetchPart(ctx context.Context, node string, from wire.AnswerPart) ([]byte, error) {
	return c.Ask(ctx, node, wire.MethodAnswerPart, wire.AppendAnswerPart(nil, from))
}

// abandon makes the owner forget an answer, by fetching its last byte.
func (c Client) abandon(ctx context.Context, node string, end wire.AnswerPart) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), abandonTimeout)
	defer cancel()
	end.Bytes--
	_, _ = c.fetchPart(ctx, node, end) // the answer expires otherwise
}
