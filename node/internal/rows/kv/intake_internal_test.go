package kv

import (
	"bytes"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

// refuser is a router that admits no large write to the table "busy".
type refuser struct{ Router }

func (refuser) Admit(h quota.Holder, _ int) error {
	if h.Table == "busy" {
		return &api.Error{Code: api.CodeTooMany}
	}
	return nil
}

func TestPacedReaderGivesWayAfterEachPart(t *testing.T) {
	t.Parallel()
	waits := 0
	s := New(Options{PaceBody: func() { waits++ }})
	const size = 4*pacedBytes + 1
	n, err := io.Copy(io.Discard, s.Paced(bytes.NewReader(make([]byte, size))))
	if err != nil || n != size || waits != 4 {
		t.Errorf("%d bytes were read with %d waits: %v", n, waits, err)
	}
}

// decode decodes a body whose size was not announced.
func decode(t *testing.T, s *Service, table string, size int, parse func() error) error {
	t.Helper()
	body, err := s.Receive(Arrival{Holder: quota.Holder{Table: table}, Size: -1, MaxWait: time.Second})
	if err != nil {
		t.Error(err)
	}
	defer body.Release()
	body.Arrived(t.Context(), size)
	return body.Decode(t.Context(), parse)
}

func TestOnlyLargeRequestsWaitToBeDecoded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New(Options{Router: refuser{}, Answers: answer.New(answer.Options{Turns: 1})})
		decoded, resume := make(chan int, 3), make(chan struct{})
		for _, size := range []int{LargeBody, LargeBody + 1, LargeBody - 1} {
			go func() {
				_ = decode(t, s, "t", size, func() error { // the channel shows the result
					decoded <- size
					<-resume
					return nil
				})
			}()
			synctest.Wait()
		}
		close(resume)
		if order := [...]int{<-decoded, <-decoded, <-decoded}; order != [...]int{LargeBody, LargeBody - 1, LargeBody + 1} {
			t.Errorf("the requests were decoded in the order %v", order)
		}
	})
}

func TestLargeRequestThatWouldBeRefusedIsNotDecoded(t *testing.T) {
	t.Parallel()
	s := New(Options{Router: refuser{}})
	for size, want := range map[int]api.Code{LargeBody - 1: "", LargeBody: api.CodeTooMany} {
		decoded := false
		err := decode(t, s, "busy", size, func() error {
			decoded = true
			return nil
		})
		if api.CodeOf(err) != want || decoded != (err == nil) {
			t.Errorf("%d bytes: decoded is %t: %v", size, decoded, err)
		}
	}
}
