package answer_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/answer"
	"tidal/node/internal/sys/quota"
)

const mib = 1 << 20

// tenant returns a client at the table of its name.
func tenant(name string) quota.Holder {
	return quota.Holder{Client: api.Principal{Name: name}, Table: name}
}

// hold returns a reservation with memory of a size.
func hold(t *testing.T, b *answer.Budget, table string, bytes int) *answer.Reservation {
	t.Helper()
	c := b.Reserve(tenant(table))
	if !c.Try(bytes) {
		t.Fatalf("table %s gets no memory for %d bytes", table, bytes)
	}
	return c
}

// await waits for memory in the background, until the test ends. The result tells whether it has come.
func await(t *testing.T, c *answer.Reservation, bytes int) (granted func() bool) {
	t.Helper()
	var done atomic.Bool
	go func() { done.Store(c.Wait(t.Context(), bytes) == nil) }()
	synctest.Wait()
	return func() bool {
		synctest.Wait()
		return done.Load()
	}
}

// end lets the budget's last timer run, so that the bubble can end.
func end(t *testing.T) {
	t.Helper()
	t.Cleanup(func() { <-time.After(time.Second) })
}

// read runs answer.Read with a reservation.
func read(ctx context.Context, c *answer.Reservation, f func(answer.Costs) error) error {
	_, err := answer.Read(answer.With(ctx, c), func(costs answer.Costs) (*struct{}, error) { return &struct{}{}, f(costs) })
	return err
}

func TestHolderBorrowsIdleMemoryAndLeavesSomeToOtherClientsOfItsTable(t *testing.T) {
	t.Parallel()
	b := answer.New(answer.Options{})
	got := make([]int, 3)
	for i := range got {
		holder := quota.Holder{Client: api.Principal{Name: strconv.Itoa(i)}, Table: "t"}
		for b.Reserve(holder).Try(4 * mib) {
			got[i] += 4
		}
	}
	if want := []int{288, 72, 16}; !slices.Equal(got, want) {
		t.Errorf("the clients hold %v MiB, want %v", got, want)
	}
}

func TestSmallAnswersAndAdminsPassAFullBudget(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		b := answer.New(answer.Options{})
		hold(t, b, "a", 256*mib)
		hold(t, b, "b", 128*mib)
		for _, table := range []string{"a", "c"} {
			if granted := await(t, b.Reserve(tenant(table)), 3*mib); granted() {
				t.Errorf("table %s exceeds the budget", table)
			}
		}
		hold(t, b, "a", 2*mib)
		if !b.Reserve(quota.Holder{Client: api.Principal{Role: api.RoleAdmin}, Table: "a"}).Try(48 * mib) {
			t.Error("an admin has to wait")
		}
	})
}

func TestSmallestBudgetServesOneLargestAnswerAtATime(t *testing.T) {
	t.Parallel()
	b := answer.New(answer.Options{Memory: mib})
	hold(t, b, "a", 256*mib)
	hold(t, b, "b", 32*mib)
	if b.Reserve(tenant("c")).Try(3 * mib) {
		t.Error("the budget does not follow the memory limit")
	}
}

func TestBacklogOfOneClientLeavesSomeToAnother(t *testing.T) {
	t.Parallel()
	b := answer.New(answer.Options{})
	held := 0
	for b.Backlog(api.Principal{Name: "noisy"}, mib) != nil {
		held++
	}
	if held != 36 || b.Backlog(api.Principal{Name: "good"}, mib) == nil {
		t.Errorf("the first client holds %d MiB, want 36 and some for the second", held)
	}
}

func TestLargeAnswerIsNotOvertakenForEver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		b := answer.New(answer.Options{})
		first := hold(t, b, "a", 160*mib)
		granted := await(t, b.Reserve(tenant("b")), 250*mib)
		if granted() || b.Reserve(tenant("c")).Try(50*mib) {
			t.Error("the budget is exceeded, or a later answer takes the memory")
		}
		if modest := hold(t, b, "c", 40*mib); modest.Try(50 * mib) {
			t.Error("a later answer grows into the memory")
		}
		first.Release()
		if !granted() {
			t.Error("the memory is free, and the answer still waits")
		}
	})
}

func TestReadWaitsWithoutRowsAndIsRefusedHalfwayToItsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		var meter quota.Meter
		b := answer.New(answer.Options{Node: "n", Meter: &meter})
		other := hold(t, b, "a", 256*mib)
		hold(t, b, "c", 100*mib)
		attempts := 0
		large := func(costs answer.Costs) error {
			attempts++
			return costs.Hold(0, 1_000_000)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		c, begun := b.Reserve(tenant("b")), time.Now()
		err := read(ctx, c, large)
		if api.CodeOf(err) != api.CodeTooMany || time.Since(begun) != 4*time.Second || !strings.Contains(err.Error(), "table b") {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
		time.AfterFunc(time.Second, other.Release)
		if err = read(ctx, c, large); err != nil || attempts != 3 || c.Bytes() != 128_000_000 {
			t.Errorf("%v after %d attempts, with %d bytes", err, attempts, c.Bytes())
		}
		if delayed, refused := meter.Counts(quota.Answers); delayed != 2 || refused != 1 {
			t.Errorf("%d delays and %d refusals are counted", delayed, refused)
		}
	})
}

// connection has a buffer that is read at a rate. Like Linux, it wakes a blocked writer only when much has left.
type connection struct {
	rate         int // bytes a second
	buffer, used int
	closed       chan struct{}
}

func (*connection) RemoteAddr() net.Addr { return &net.TCPAddr{} }

func (c *connection) Abort() { close(c.closed) }

func (c *connection) LimitUnsent() { c.buffer = 256 << 10 }

func (c *connection) Write(p []byte) (int, error) {
	if c.used >= c.buffer {
		select {
		case <-time.After(time.Duration(c.used) * time.Second / time.Duration(c.rate)):
			c.used = 0
		case <-c.closed:
			return 0, io.ErrClosedPipe
		}
	}
	c.used += len(p)
	return len(p), nil
}

func TestOnlyASlowClientInTheWayIsDisconnected(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]struct {
		rate   int
		wanted int // by another holder, which holds a little
		want   bool
	}{
		"slow and in the way":    {16 << 10, 256 * mib, true},
		"revoked":                {1 << 20, 256 * mib, true},
		"at the least rate":      {32 << 10, 256 * mib, false},
		"slow, but nobody waits": {16 << 10, 32 * mib, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				end(t)
				var log strings.Builder
				revoked := func(quota.Holder) bool { return name == "revoked" }
				b := answer.New(answer.Options{Revoked: revoked, Log: slog.New(slog.NewTextHandler(&log, nil))})
				conn := &connection{rate: k.rate, buffer: 4 * mib, closed: make(chan struct{})}
				r := b.Reserve(quota.Holder{Client: api.Principal{Name: "far"}, Table: "a"})
				r.Try(200 * mib)
				hold(t, b, "b", mib)
				granted := await(t, b.Reserve(tenant("b")), k.wanted)
				begun := time.Now()
				err := r.Send(answer.NewClient(conn), conn, make([]byte, 20*mib))
				r.Release()
				if cut := err != nil; cut != k.want || (cut && time.Since(begun) > 11*time.Second) || !granted() {
					t.Errorf("%v after %v; the waiter has memory: %v", err, time.Since(begun), granted())
				}
				if strings.Contains(log.String(), "client=far") != k.want {
					t.Errorf("the log has %q", &log)
				}
			})
		})
	}
}

// scan reads so many rows, each of which takes 10 µs.
func scan(ctx context.Context, c *answer.Reservation, rows int) error {
	defer c.Release()
	return read(ctx, c, func(costs answer.Costs) (err error) {
		for i := 0; i < rows && err == nil; i += 100 {
			<-time.After(time.Millisecond)
			err = costs.Work(100)
		}
		return err
	})
}

func TestScansOfOneClientAlternateWithThoseOfAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var meter quota.Meter
		b := answer.New(answer.Options{Turns: 1, Meter: &meter})
		var succeeded atomic.Int64
		var running sync.WaitGroup
		begun := time.Now()
		for range 200 {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), api.Patience)
				defer cancel()
				if err := scan(ctx, b.Reserve(tenant("busy")), 50_000); err == nil {
					succeeded.Add(1)
				}
			})
		}
		<-time.After(time.Second)
		err := scan(t.Context(), b.Reserve(quota.Holder{Client: api.Principal{Name: "other"}, Table: "busy"}), 5000)
		if took := time.Since(begun) - time.Second; err != nil || took > 150*time.Millisecond {
			t.Errorf("the other client's scan of 50 ms took %v: %v", took, err)
		}
		running.Wait()
		if delayed, refused := meter.Counts(quota.Processor); delayed != 200 || int64(refused) != 200-succeeded.Load() {
			t.Errorf("%d delays and %d refusals are counted", delayed, refused)
		}
		// Each takes half a second, and none waits for over 5 s before it begins.
		if n := succeeded.Load(); n < 8 || n > 14 {
			t.Errorf("%d scans succeeded in %v", n, time.Since(begun))
		}
	})
}

func TestReadThatHasWaitedIsRefusedBeforeItsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := answer.New(answer.Options{Turns: 1})
		b.Reserve(quota.Holder{}).Encode(t.Context(), mib) // takes the time slice
		ctx, cancel := context.WithTimeout(t.Context(), api.Patience)
		defer cancel()
		if err := scan(ctx, b.Reserve(quota.Holder{}), 1_000_000); api.CodeOf(err) != api.CodeTooMany || ctx.Err() != nil {
			t.Errorf("%v; its context: %v", err, ctx.Err())
		}
	})
}

func TestRandomReservationsStayWithinTheBudgetAndLeaveNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		b := answer.New(answer.Options{Turns: 2})
		var running sync.WaitGroup
		for seed := range uint64(64) {
			running.Go(func() {
				r := rand.New(rand.NewPCG(seed, 0))
				c := b.Reserve(quota.Holder{Table: strconv.FormatUint(seed%5, 10)})
				for range 50 {
					ctx, cancel := context.WithTimeout(t.Context(), time.Duration(r.IntN(400))*time.Millisecond)
					size := 1 << (10 + r.IntN(20))
					err := read(ctx, c, func(costs answer.Costs) error {
						return errors.Join(costs.Work(r.IntN(300)), costs.Hold(size/2, 0), costs.Hold(size, 0))
					})
					cancel()
					sent := c.Detach()
					c.Release()
					if held := b.Usage().Bytes; held > 432*mib || (err == nil && size > answer.FreeBytes && sent.Bytes() < min(size, 256*mib)) {
						t.Errorf("seed %d: an answer of %d bytes has %d of %d", seed, size, sent.Bytes(), held)
					}
					<-time.After(time.Duration(r.IntN(20)) * time.Millisecond)
					sent.Release()
				}
			})
		}
		running.Wait()
		if u := b.Usage(); u != (answer.Usage{}) {
			t.Errorf("%+v is left", u)
		}
	})
}

func TestClientAtManyTablesLeavesMemoryToAnotherClient(t *testing.T) {
	b := answer.New(answer.Options{})
	for i := range 100 {
		b.Reserve(quota.Holder{Table: fmt.Sprint(i)}).Try(8 << 20)
	}
	if !b.Reserve(quota.Holder{Client: api.Principal{Name: "other"}}).Try(20 << 20) {
		t.Errorf("%+v", b.Usage())
	}
}

func TestRepeatedRequestFirstWaitsForTheMemoryThatItLacked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 200 << 20
		b := answer.New(answer.Options{})
		other := hold(t, b, "t", size)
		r := b.Reserve(quota.Holder{})
		if r.AwaitLacked(t.Context()) != nil || r.Await(t.Context(), size) == nil {
			t.Fatal("the first attempt must begin, and find no memory")
		}
		r.Release()
		time.AfterFunc(time.Second, other.Release)
		if err := r.AwaitLacked(t.Context()); err != nil || r.Bytes() != size {
			t.Errorf("it holds %d bytes: %v", r.Bytes(), err)
		}
	})
}

func TestReadingAheadCountsForOnlyHalfAMinute(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		b := answer.New(answer.Options{})
		conn := &connection{rate: 1, closed: make(chan struct{})}
		client := answer.NewClient(conn)
		client.Sent(100 * mib)
		r := hold(t, b, "a", 200*mib)
		defer r.Release()
		await(t, b.Reserve(quota.Holder{Table: "b"}), 256*mib)
		begun := time.Now()
		if err := r.Send(client, conn, make([]byte, mib)); err == nil || time.Since(begun) > 31*time.Second {
			t.Errorf("%v after %v", err, time.Since(begun))
		}
	})
}
