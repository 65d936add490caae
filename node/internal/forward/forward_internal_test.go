package forward

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/wire"
)

// answers serves every request with one value.
type answers struct {
	Rows

	value []byte
}

func (a answers) Serve(context.Context, *api.Request) (*api.Response, error) {
	return &api.Response{Value: a.value}, nil
}

// connect returns a client of a server that answers with value. Calls fail after the given number.
func connect(t *testing.T, value []byte, calls int) (Client, *Server) {
	t.Helper()
	s := NewServer(answers{value: value})
	return Client{Ask: func(ctx context.Context, _ string, m wire.Method, payload []byte) ([]byte, error) {
		if calls--; calls < 0 {
			return nil, errors.New("the connection broke")
		}
		reply, err := s.Answer(ctx, m, payload)
		if len(reply) > wire.MaxFrame {
			t.Errorf("a reply has %d bytes", len(reply))
		}
		return reply, err
	}}, s
}

func TestAnswerLargerThanAFrameArrivesWhole(t *testing.T) {
	t.Parallel()
	value := make([]byte, wire.MaxFrame+5)
	_, _ = rand.NewChaCha8([32]byte{}).Read(value)
	c, s := connect(t, value, 10)
	resp, err := c.Forward(t.Context(), "b", &api.Request{Op: api.OpQuery, Table: "t"})
	if err != nil || !bytes.Equal(resp.Value, value) || s.large.bytes != 0 {
		t.Errorf("%v, or the value differs; %d bytes are kept", err, s.large.bytes)
	}
}

func TestLostPartLeavesOutcomeUnknownAndAnswerExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, s := connect(t, make([]byte, 2*partBytes), 2)
		if _, err := c.Forward(t.Context(), "b", &api.Request{Op: api.OpTxn, Table: "t"}); api.CodeOf(err) != api.CodeOutcomeUnknown {
			t.Error(err)
		}
		<-time.After(api.Patience)
		if synctest.Wait(); len(s.large.kept) != 0 {
			t.Error("the answer is still kept")
		}
	})
}

func FuzzAnswerPart(f *testing.F) {
	f.Add(wire.AppendAnswerPart(nil, wire.AnswerPart{Bytes: 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		l := largeAnswers{kept: map[[16]byte]keptAnswer{{}: {[]byte("answer"), time.NewTimer(time.Hour)}}}
		if part, err := l.part(b); err == nil && !bytes.HasSuffix([]byte("answer"), part) {
			t.Errorf("%q", part)
		}
	})
}
