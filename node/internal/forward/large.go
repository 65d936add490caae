package forward

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/internal/history"
	"tidal/node/internal/wire"
)

// Only history tables give answers above partBytes, so nodes of older releases never meet one. Small requests on the
// same connection pass between the parts.
const (
	partBytes = 4 << 20
	keptBytes = 2 * history.MaxAnswer // of all answers that wait to be fetched
)

// largeAnswers keeps the answers that do not fit in one reply, until they are fetched or their requests have ended.
type largeAnswers struct {
	mu    sync.Mutex
	kept  map[[16]byte]keptAnswer
	bytes int
}

type keptAnswer struct {
	encoded []byte
	expiry  *time.Timer
}

// keep stores an answer, and returns the reply that tells the caller to fetch it.
func (l *largeAnswers) keep(encoded []byte) ([]byte, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.bytes+len(encoded) > keptBytes {
		// The request may have been a write. With this code the router repeats it under its id.
		return nil, &api.Error{Code: api.CodeOutcomeUnknown, Message: fmt.Sprintf("the owner is sending too many large answers: the limit is %d bytes", keptBytes)}
	}
	if l.kept == nil {
		l.kept = map[[16]byte]keptAnswer{}
	}
	var id [16]byte
	_, _ = rand.Read(id[:]) // never fails
	l.kept[id] = keptAnswer{encoded, time.AfterFunc(api.Patience, func() { l.forget(id) })}
	l.bytes += len(encoded)
	return wire.AppendAnswerPart(nil, wire.AnswerPart{ID: id, Bytes: uint64(len(encoded))}), nil
}

func (l *largeAnswers) forget(id [16]byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if a, ok := l.kept[id]; ok {
		a.expiry.Stop()
		l.bytes -= len(a.encoded)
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
	encoded := l.kept[p.ID].encoded
	l.mu.Unlock()
	if p.Bytes >= uint64(len(encoded)) {
		return nil, &api.Error{Code: api.CodeNotFound, Message: "the answer has expired"}
	}
	rest := encoded[p.Bytes:]
	if len(rest) <= partBytes {
		l.forget(p.ID)
	}
	return rest[:min(len(rest), partBytes)], nil
}

// whole returns the encoded answer that a reply is, or stands for.
func (c Client) whole(ctx context.Context, node string, reply []byte) ([]byte, error) {
	if !wire.IsAnswerPart(reply) {
		return reply, nil
	}
	end, err := wire.DecodeAnswerPart(reply)
	if err != nil {
		return nil, err
	}
	encoded := make([]byte, 0, min(end.Bytes, keptBytes))
	for uint64(len(encoded)) < end.Bytes {
		part, err := c.Ask(ctx, node, wire.MethodAnswerPart, wire.AppendAnswerPart(nil, wire.AnswerPart{ID: end.ID, Bytes: uint64(len(encoded))}))
		if err != nil {
			return nil, err
		}
		if len(part) == 0 {
			return nil, errors.New("it is empty")
		}
		encoded = append(encoded, part...)
	}
	return encoded, nil
}
