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
	"tidal/node/internal/format/wire"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

// owner serves every request with one value, whose answer takes so many rows of memory besides.
type owner struct {
	Rows

	budget *answer.Budget
	value  []byte
	rows   int
	level  uint64
	calls  int // that succeed
	served int

	defersEncoding bool // the value is in Response.Answer, as for a history table
}

// unencodedAnswer is an answer whose encoding is its own bytes.
type unencodedAnswer []byte

func (a unencodedAnswer) Encode() []byte { return a }

func (o *owner) Answers() *answer.Budget { return o.budget }

func (o *owner) Serve(ctx context.Context, _ *api.Request) (*api.Response, error) {
	o.served++
	return answer.Read(ctx, func(c answer.Costs) (*api.Response, error) {
		resp := &api.Response{Value: o.value}
		if o.defersEncoding {
			resp = &api.Response{Answer: unencodedAnswer(o.value)}
		}
		return resp, c.Hold(len(o.value), o.rows)
	})
}

func newOwner(value []byte) *owner {
	return &owner{budget: answer.New(answer.Options{}), value: value, level: wire.Level4, calls: 100}
}

// forward sends a request for table t, whose answer has a reservation unless that is nil.
func (o *owner) forward(t *testing.T, op api.Op, reservation *answer.Reservation) (*api.Response, error) {
	t.Helper()
	s := NewServer(o, func() uint64 { return o.level })
	c := Client{Ask: func(ctx context.Context, _ string, m wire.Method, payload []byte) ([]byte, error) {
		o.calls--
		if o.calls < 0 {
			return nil, errors.New("the connection broke")
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		reply, err := s.Answer(ctx, m, payload)
		if len(reply) > wire.MaxFrame {
			t.Errorf("a reply has %d bytes", len(reply))
		}
		if m == wire.MethodForward && o.budget.Usage().Bytes < int64(len(o.value)) {
			t.Error("the reply holds no memory")
		}
		return reply, err
	}}
	defer synctest.Wait()
	return c.Forward(answer.With(t.Context(), reservation), "b", &api.Request{Op: op, Table: "t"})
}

func TestAnswerLargerThanAFrameArrivesWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(make([]byte, wire.MaxFrame+5))
		_, _ = rand.NewChaCha8([32]byte{}).Read(o.value)
		resp, err := o.forward(t, api.OpQuery, nil)
		if err != nil || !bytes.Equal(resp.Value, o.value) || o.budget.Usage().Bytes != 0 {
			t.Errorf("%v, or the value differs; the owner holds %+v", err, o.budget.Usage())
		}
	})
}

func TestUnencodedAnswerLargerThanAFrameArrivesWhole(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(bytes.Repeat([]byte("v"), wire.MaxFrame+5))
		o.defersEncoding = true

		resp, err := o.forward(t, api.OpQuery, nil)
		if err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(resp.Value, o.value) {
			t.Errorf("the value differs, and has %d of %d bytes", len(resp.Value), len(o.value))
		}
	})
}

func TestLostPartLeavesOutcomeUnknownAndAnswerExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(make([]byte, 2*partBytes))
		o.calls = 2
		if _, err := o.forward(t, api.OpTxn, nil); api.CodeOf(err) != api.CodeOutcomeUnknown {
			t.Error(err)
		}
		<-time.After(api.Patience)
		synctest.Wait()
		if o.budget.Usage().Bytes != 0 {
			t.Error("the answer is still kept")
		}
	})
}

func TestReadWhoseTimeEndsDuringTheFetchIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := NewServer(newOwner(make([]byte, 2*partBytes)), func() uint64 { return wire.Level4 })
		c := Client{Ask: func(ctx context.Context, _ string, m wire.Method, payload []byte) ([]byte, error) {
			if m == wire.MethodAnswerPart {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return s.Answer(ctx, m, payload)
		}}
		ctx, cancel := context.WithTimeout(t.Context(), api.Patience)
		defer cancel()
		if _, err := c.Forward(ctx, "b", &api.Request{Op: api.OpQuery, Table: "t"}); api.CodeOf(err) != api.CodeTooMany {
			t.Error(err)
		}
	})
}

func TestEntryNodeReservesWhatTheOwnerDidFromLevel4(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, size := range []int{partBytes / 2, 2 * partBytes} {
			for level, tells := range map[uint64]bool{wire.Level3: false, wire.Level4: true} {
				o, reservation := newOwner(make([]byte, size)), answer.New(answer.Options{}).Reserve(quota.Holder{Table: "t"})
				o.rows, o.level = size/16, level
				_, err := o.forward(t, api.OpQuery, reservation)
				if err != nil || reservation.Bytes() < size || (reservation.Bytes() == 9*size) != tells {
					t.Errorf("at level %d, %d bytes have the memory %d: %v", level, size, reservation.Bytes(), err)
				}
			}
		}
	})
}

func TestForwardedAnswerWaitsForMemoryAndAWriteIsNeverRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// Only the smaller answer is read again.
		for size, served := range map[int]int{partBytes / 4: 2, 2 * partBytes: 1} {
			entry := answer.New(answer.Options{})
			var last *answer.Reservation
			for c := entry.Reserve(quota.Holder{Table: "t"}); c.Try(size); c = entry.Reserve(quota.Holder{Table: "t"}) {
				last = c
			}
			for op, want := range map[api.Op]api.Code{api.OpQuery: api.CodeTooMany, api.OpTxn: api.CodeOutcomeUnknown} {
				o := newOwner(make([]byte, size))
				if _, err := o.forward(t, op, entry.Reserve(quota.Holder{Table: "t"})); api.CodeOf(err) != want || o.budget.Usage().Bytes != 0 {
					t.Errorf("%s of %d bytes: %v; the owner holds %+v", op, size, err, o.budget.Usage())
				}
			}
			o := newOwner(make([]byte, size-100))
			time.AfterFunc(time.Second, last.Release)
			if _, err := o.forward(t, api.OpTxn, entry.Reserve(quota.Holder{Table: "t"})); err != nil || o.served != served {
				t.Errorf("%d bytes: %v, after %d attempts", size, err, o.served)
			}
			<-time.After(time.Second) // for the budget's last timer
		}
	})
}

func FuzzAnswerPart(f *testing.F) {
	f.Add(wire.AppendAnswerPart(nil, wire.AnswerPart{Bytes: 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if memory, rest, err := wire.CutAnswerRoom(b); err == nil && (memory < 0 || !bytes.HasSuffix(b, rest)) {
			t.Errorf("memory %d, and then %q", memory, rest)
		}
		l := largeAnswers{kept: map[[16]byte]keptAnswer{{}: {[][]byte{[]byte("an"), []byte("swer")}, nil, time.NewTimer(time.Hour)}}}
		if part, err := l.part(b); err == nil && !bytes.Contains([]byte("answer"), part) {
			t.Errorf("%q", part)
		}
	})
}

func TestForwardedAnswerOfAnAdminUsesTheOwnersReserve(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := newOwner(make([]byte, 3<<20))
		o.budget.Reserve(quota.Holder{Table: "a"}).Try(256 << 20)
		o.budget.Reserve(quota.Holder{Client: api.Principal{Name: "b"}}).Try(128 << 20)
		s := NewServer(o, func() uint64 { return o.level })
		req := &api.Request{Op: api.OpQuery, Table: "t", Principal: api.Principal{Name: "root", Role: api.RoleAdmin}}
		if _, err := s.Answer(t.Context(), wire.MethodForward, wire.AppendRequest(nil, req, time.Now())); err != nil {
			t.Error(err)
		}
	})
}
