package answer_test

import (
	"context"
	"errors"
	"io"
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

// hold returns a reservation with room of a size.
func hold(t *testing.T, b *answer.Budget, table string, bytes int) *answer.Reservation {
	t.Helper()
	c := b.Reserve(quota.Holder{Table: table})
	if !c.Try(bytes) {
		t.Fatalf("table %s gets no room for %d bytes", table, bytes)
	}
	return c
}

// fill takes room in pieces of a size, until the table would have to wait.
func fill(b *answer.Budget, table string, bytes int) (reservations []*answer.Reservation) {
	for c := b.Reserve(quota.Holder{Table: table}); c.Try(bytes); c = b.Reserve(quota.Holder{Table: table}) {
		reservations = append(reservations, c)
	}
	return reservations
}

// await waits for room in the background, until the test ends. The result tells whether it has come.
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

func TestEachTableLeavesAsMuchRoomAsItTakes(t *testing.T) {
	t.Parallel()
	b := answer.New(answer.Options{})
	var got []int
	for _, table := range []string{"a", "b", "c"} {
		got = append(got, len(fill(b, table, mib)))
	}
	if want := []int{32, 16, 8}; !slices.Equal(got, want) {
		t.Errorf("the tables hold %v MiB, want %v", got, want)
	}
	if !b.Reserve(quota.Holder{Table: "a"}).Try(answer.FreeBytes) || !b.Reserve(quota.Holder{Table: "a"}).Try(3*mib) || !b.Reserve(quota.Holder{Table: "a"}).Try(300*mib) {
		t.Error("an answer of another class of sizes has to wait")
	}
}

func TestLargeAnswerIsNotOvertakenForEver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		b := answer.New(answer.Options{})
		first := hold(t, b, "a", 160*mib)
		granted := await(t, b.Reserve(quota.Holder{Table: "b"}), 250*mib)
		if granted() || b.Reserve(quota.Holder{Table: "c"}).Try(40*mib) {
			t.Error("the budget is exceeded, or a later answer takes the room")
		}
		first.Release()
		if !granted() {
			t.Error("the room is free, and the answer still waits")
		}
	})
}

func TestLargestAnswerLeavesRoomForAnotherTable(t *testing.T) {
	t.Parallel()
	b := answer.New(answer.Options{})
	if !b.Reserve(quota.Holder{Table: "a"}).Try(256*mib) || b.Reserve(quota.Holder{Table: "a"}).Try(40*mib) || !b.Reserve(quota.Holder{Table: "b"}).Try(128*mib) {
		t.Errorf("the answers hold %d MiB, want 256 of one table and 128 of the other", b.Usage().Bytes/mib)
	}
}

func TestReadWaitsWithoutRowsAndIsRefusedHalfwayToItsDeadline(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		end(t)
		b := answer.New(answer.Options{Node: "n"})
		other := hold(t, b, "a", 256*mib)
		hold(t, b, "c", 100*mib)
		attempts := 0
		large := func(costs answer.Costs) error {
			attempts++
			return costs.Hold(0, 1_000_000)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		c, begun := b.Reserve(quota.Holder{Table: "b"}), time.Now()
		err := read(ctx, c, large)
		if api.CodeOf(err) != api.CodeTooMany || time.Since(begun) != 4*time.Second || !strings.Contains(err.Error(), "table b") {
			t.Errorf("after %v: %v", time.Since(begun), err)
		}
		time.AfterFunc(time.Second, other.Release)
		if err = read(ctx, c, large); err != nil || attempts != 3 || c.Bytes() != 128_000_000 {
			t.Errorf("%v after %d attempts, with %d bytes", err, attempts, c.Bytes())
		}
	})
}

// connection takes a number of bytes each second, until it is closed.
type connection struct {
	rate   int
	closed chan struct{}
}

func (*connection) RemoteAddr() net.Addr { return &net.TCPAddr{} }

func (c *connection) Close() error {
	close(c.closed)
	return nil
}

func (c *connection) Write(p []byte) (int, error) {
	select {
	case <-time.After(time.Duration(len(p)) * time.Second / time.Duration(c.rate)):
		return len(p), nil
	case <-c.closed:
		return 0, io.ErrClosedPipe
	}
}

func TestOnlyASlowClientInTheWayIsDisconnected(t *testing.T) {
	t.Parallel()
	for name, k := range map[string]struct {
		rate   int
		waiter string // its table
		want   bool
	}{
		"slow, and its table waits":        {100 << 10, "a", true},
		"fast enough":                      {2 * mib, "a", false},
		"slow, and another table has room": {100 << 10, "b", false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				end(t)
				b := answer.New(answer.Options{})
				conn := &connection{rate: k.rate, closed: make(chan struct{})}
				c := hold(t, b, "a", 32*mib)
				fill(b, "a", 32*mib)
				granted := await(t, b.Reserve(quota.Holder{Table: k.waiter}), 32*mib)
				begun := time.Now()
				err := c.Send(answer.NewClient(conn), conn, make([]byte, 32*mib))
				c.Release()
				if cut := err != nil; cut != k.want || (cut && time.Since(begun) > 3*time.Second) || !granted() {
					t.Errorf("%v after %v; the waiter has room: %v", err, time.Since(begun), granted())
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

func TestScansOfOneTableTakeTurnsWithThoseOfAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		b := answer.New(answer.Options{Turns: 1})
		var succeeded atomic.Int64
		var running sync.WaitGroup
		begun := time.Now()
		for range 200 {
			running.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), api.Patience)
				defer cancel()
				if err := scan(ctx, b.Reserve(quota.Holder{Table: "busy"}), 50_000); err == nil {
					succeeded.Add(1)
				}
			})
		}
		<-time.After(time.Second)
		err := scan(t.Context(), b.Reserve(quota.Holder{Table: "other"}), 5000)
		if took := time.Since(begun) - time.Second; err != nil || took > 150*time.Millisecond {
			t.Errorf("the other table's scan of 50 ms took %v: %v", took, err)
		}
		running.Wait()
		// Each takes half a second, and none waits for over 5 s before it begins.
		if n := succeeded.Load(); n < 8 || n > 14 {
			t.Errorf("%d scans succeeded in %v", n, time.Since(begun))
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
					if held := b.Usage().Bytes; held > 576*mib || (err == nil && size > answer.FreeBytes && sent.Bytes() < min(size, 256*mib)) {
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
