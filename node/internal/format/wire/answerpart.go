package wire

import (
	"math"
	"time"
)

// answerPartFormat is not a format of responses, so that a reply shows which of the two it is.
const answerPartFormat = 0x80

// AnswerPart is a place in an encoded response that is too large for one reply. The reply to the request names its
// end, and each MethodAnswerPart asks for the bytes from a place on.
type AnswerPart struct {
	ID    [16]byte
	Bytes uint64 // before the place
}

// IsAnswerPart reports whether a reply holds an AnswerPart instead of a response.
func IsAnswerPart(b []byte) bool { return len(b) > 0 && b[0] == answerPartFormat }

// AppendAnswerPart appends p.
func AppendAnswerPart(dst []byte, p AnswerPart) []byte {
	return AppendUvarint(append(append(dst, answerPartFormat), p.ID[:]...), p.Bytes)
}

// DecodeAnswerPart is the inverse of AppendAnswerPart.
func DecodeAnswerPart(b []byte) (AnswerPart, error) {
	r := NewReader(b)
	r.format("answer part format", answerPartFormat)
	p := AnswerPart{ID: r.Array16("answer id"), Bytes: r.Uvarint("bytes")}
	return p, r.Done()
}

// answerRoomFormat begins a reply that tells how much memory its answer takes. It needs Level4.
const answerRoomFormat = 0x81

// AppendAnswerRoom appends what precedes a response or an AnswerPart in such a reply.
func AppendAnswerRoom(dst []byte, bytes int) []byte {
	return AppendUvarint(append(dst, answerRoomFormat), uint64(bytes))
}

// CutAnswerRoom is the inverse of AppendAnswerRoom. bytes is 0 if the reply does not tell.
func CutAnswerRoom(reply []byte) (bytes int, rest []byte, err error) {
	if len(reply) == 0 || reply[0] != answerRoomFormat {
		return 0, reply, nil
	}
	r := NewReader(reply[1:])
	bytes = int(min(r.Uvarint("room"), math.MaxInt32))
	return bytes, r.Rest(), r.Err()
}

// answerCostsFormat begins a reply that tells what its request has cost the owner. It needs Level4.
const answerCostsFormat = 0x82

// AnswerCosts holds the owner's work for a forwarded request.
type AnswerCosts struct {
	Rows  int
	Times []time.Duration // by trace.Stage
}

// AppendAnswerCosts appends what precedes the rest of such a reply, which may begin with the answer's room.
func AppendAnswerCosts(dst []byte, c AnswerCosts) []byte {
	dst = AppendUvarint(append(dst, answerCostsFormat), uint64(c.Rows))
	dst = AppendUvarint(dst, uint64(len(c.Times)))
	for _, d := range c.Times {
		dst = AppendUvarint(dst, uint64(d.Milliseconds()))
	}
	return dst
}

// CutAnswerCosts is the inverse of AppendAnswerCosts. The costs are zero if the reply does not tell.
func CutAnswerCosts(reply []byte) (c AnswerCosts, rest []byte, err error) {
	if len(reply) == 0 || reply[0] != answerCostsFormat {
		return c, reply, nil
	}
	r := NewReader(reply[1:])
	c.Rows = int(min(r.Uvarint("rows"), math.MaxInt32))
	for range r.Count("stages", 1) {
		c.Times = append(c.Times, r.millis("time of a stage"))
	}
	return c, r.Rest(), r.Err()
}
