package recipe

import (
	"context"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/api"
	"tidal/node/client"
)

// rows is a fake tidal cluster with one versioned row.
type rows struct {
	mu      sync.Mutex
	value   []byte
	version uint64
	lose    bool   // the answer of the next write, once it is done
	race    bool   // somebody else writes before the next write does
	refused string // the method whose requests fail, or ""
}

func (s *rows) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	tag := func() { w.Header().Set("ETag", `"1-`+strconv.FormatUint(s.version, 10)+`"`) }
	fail := func(status int, code api.Code) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, `{"code":"`+string(code)+`","outcome":"none","message":"m"}`)
	}
	if r.Method == s.refused {
		fail(http.StatusForbidden, api.CodeForbidden)
		return
	}
	if r.Method == http.MethodGet {
		if s.version == 0 {
			fail(http.StatusNotFound, api.CodeRowNotFound)
			return
		}
		tag()
		_, _ = w.Write(s.value)
		return
	}
	if s.race {
		s.race = false
		s.version++
	}
	want := r.Header.Get("If-Match")
	if (s.version == 0 && r.Header.Get("If-None-Match") != "*") || (s.version > 0 && !strings.HasSuffix(want, "-"+strconv.FormatUint(s.version, 10)+`"`)) {
		fail(http.StatusPreconditionFailed, api.CodePreconditionFailed)
		return
	}
	s.value, _ = io.ReadAll(r.Body)
	s.version++
	if s.lose {
		s.lose = false
		fail(http.StatusBadGateway, api.CodeOutcomeUnknown)
		return
	}
	tag()
	w.WriteHeader(http.StatusNoContent)
}

// written returns the number of writes.
func (s *rows) written() uint64 {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.version
}

func (s *rows) refuse(method string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.refused = method
}

// openRow returns the journal of one operator.
func openRow(t *testing.T, port *inmemory.Port) *Row {
	t.Helper()
	cl, err := client.New(client.Options{Endpoints: []string{port.URL()}, Dial: port.Dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return &Row{Client: cl, Table: "t", Key: "roll/db", pollInterval: 10 * time.Millisecond, maxSilence: 300 * time.Millisecond}
}

// Changes are compare-and-swap, a write with a lost answer is detected, and a holder
// is alive while it writes.
func TestRowJournalUsesCompareAndSwap(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &rows{}
		port := inmemory.Serve(t, s)
		do := func(r *Row, a api.RollAction, c api.RollChange) (api.Roll, error) {
			return r.ChangeRoll(t.Context(), a, 0, c)
		}
		first, second := openRow(t, port), openRow(t, port)
		s.lose = true
		r, err := do(first, api.RollStart, api.RollChange{By: "ann", Data: []byte(`{}`)})
		if err != nil || r.ID != 1 || r.Epoch != 1 {
			t.Fatalf("%+v, %v", r, err)
		}
		s.race = true
		if _, err = do(first, api.RollNote, api.RollChange{Epoch: 1, Node: "n1", State: "drain"}); err != nil {
			t.Fatal(err)
		}
		ctx, stop := context.WithCancel(t.Context())
		var beats sync.WaitGroup
		beats.Go(func() {
			for ctx.Err() == nil {
				_, _ = first.ChangeRoll(ctx, api.RollRenew, 0, api.RollChange{Epoch: 1})
				<-time.After(50 * time.Millisecond)
			}
		})
		if _, err = do(second, api.RollTake, api.RollChange{Epoch: 1, By: "bob"}); api.CodeOf(err) != api.CodeRollLocked || !strings.Contains(err.Error(), "ann, which is still running (it still writes the journal)") {
			t.Errorf("take from a live holder: %v", err)
		}
		silent := func(until func(ms int64) bool) {
			t.Helper()
			for begun := time.Now(); ; <-time.After(10 * time.Millisecond) {
				x, lookErr := second.Roll(t.Context(), 0)
				if lookErr != nil || x.Silent == nil || time.Since(begun) > 10*time.Second {
					t.Fatalf("%+v, %v", x, lookErr)
				}
				if until(*x.Silent) {
					return
				}
			}
		}
		if x, lookErr := second.Roll(t.Context(), 0); lookErr != nil || x.Silent != nil {
			t.Errorf("the first read must report no silence: %+v, %v", x, lookErr)
		}
		before := s.written()
		silent(func(ms int64) bool { return s.written() > before+3 && ms < 40 })
		stop()
		beats.Wait()
		silent(func(ms int64) bool { return ms > 200 })
		if _, err = do(second, api.RollStart, api.RollChange{By: "bob"}); !strings.Contains(err.Error(), "its operator is gone (it was silent for 300ms)") {
			t.Errorf("another roll: %v", err)
		}
		if r, err = do(second, api.RollTake, api.RollChange{Epoch: 1, By: "bob"}); err != nil || r.Epoch != 2 || r.Nodes[0].State != "drain" {
			t.Errorf("%+v, %v", r, err)
		}
		if _, err = do(first, api.RollRenew, api.RollChange{Epoch: 1}); api.CodeOf(err) != api.CodeStaleEpoch {
			t.Errorf("the first one: %v", err)
		}
		if r, err = do(second, api.RollEnd, api.RollChange{Epoch: 2, Status: api.RollDone}); err != nil || r.Status != api.RollDone {
			t.Errorf("%+v, %v", r, err)
		}
		if list, err := first.Rolls(t.Context()); err != nil || len(list) != 1 || list[0].Status != api.RollDone || list[0].Nodes != nil {
			t.Errorf("%+v, %v", list, err)
		}
	})
}

func startRoll(ctx context.Context, r *Row) error {
	_, err := r.ChangeRoll(ctx, api.RollStart, 0, api.RollChange{By: "ann", Data: []byte(`{}`)})
	return err
}

func TestRollDoesNotStartUnlessItsRowIsReadAndWritten(t *testing.T) {
	t.Parallel()
	for problem, s := range map[string]*rows{
		"read the journal":             {refused: http.MethodGet},
		"write the journal":            {refused: http.MethodPut},
		"it is not a journal of rolls": {value: []byte("a row of an application"), version: 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			writes := s.written()

			err := startRoll(t.Context(), openRow(t, inmemory.Serve(t, s)))
			if err == nil || !strings.Contains(err.Error(), problem) || s.written() != writes {
				t.Errorf("got %v and %d writes, want %q and none", err, s.written()-writes, problem)
			}
		})
	}
}

func TestRollIsNotTakenFromAnOperatorWhoseHeartbeatCannotBeRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &rows{}
		port := inmemory.Serve(t, s)
		if err := startRoll(t.Context(), openRow(t, port)); err != nil {
			t.Fatal(err)
		}
		successor := openRow(t, port)
		time.AfterFunc(successor.maxSilence/2, func() { s.refuse(http.MethodGet) })

		_, err := successor.ChangeRoll(t.Context(), api.RollTake, 0, api.RollChange{Epoch: 1, By: "bob"})
		if api.CodeOf(err) != api.CodeRollLocked {
			t.Errorf("the takeover ends with %v", err)
		}
	})
}
