package answer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/trace"
)

// The errors with which Costs end an attempt that must wait first.
var (
	errNoRoom = errors.New("the answer must wait for room")
	errNoTurn = errors.New("the answer must wait for a turn")
)

// Costs is told what reading an answer takes. An error of either function must end the reading.
type Costs struct {
	// Work counts rows that are visited, as a store.Meter. It may wait.
	Work func(rows int) error
	// Hold is called with the answer's bytes and rows so far, if possible before that memory is allocated.
	Hold func(bytes, rows int) error
}

// Read calls read until the reservation in ctx has had the room and the turns for a whole answer. Each wait for room or for
// the first turn comes between two calls, so a waiting request holds no rows and no view of the database.
//
// If a wait is too long, the error is too-many-requests. After any error the reservation is empty.
func Read[A any](ctx context.Context, read func(Costs) (*A, error)) (*A, error) {
	c, tr := From(ctx), trace.From(ctx)
	tr.Enter(trace.Read)
	size, visited := 0, 0
	defer func() { tr.AddRows(visited) }()
	if c == nil {
		count := func(rows int) error {
			visited += rows
			return nil
		}
		return read(Costs{Work: count, Hold: func(int, int) error { return nil }})
	}
	costs := Costs{
		Work: func(rows int) error {
			visited += rows
			return c.work(ctx, rows)
		},
		Hold: func(bytes, rows int) error {
			size = bytes + rows*rowBytes
			return c.grow(size)
		},
	}
	for {
		size, visited = 0, 0
		whole, err := read(costs)
		switch {
		case err == nil:
			c.Try(size) // gives back what it took in advance
			return whole, nil
		case errors.Is(err, errNoRoom):
			err = c.Await(ctx, c.budget.withRest(size))
		case errors.Is(err, errNoTurn):
			err = c.AwaitTurn(ctx)
		}
		if err != nil {
			c.Release()
			return nil, err
		}
	}
}

// grow raises the reservation to a size. It takes a little more if it can, so that not every row needs the budget's lock.
func (c *Reservation) grow(bytes int) error {
	if bytes <= max(c.bytes, FreeBytes) || c.Try(bytes+bytes/16) || c.Try(bytes) {
		return nil
	}
	return errNoRoom
}

// withRest returns the room to wait for if a part of an answer has a size. Doubling bounds the attempts.
func (b *Budget) withRest(bytes int) int {
	p, _ := b.poolFor(bytes)
	return min(2*bytes, p.largest)
}

// work implements Costs.Work.
func (c *Reservation) work(ctx context.Context, rows int) error {
	if !c.needsTurn(rows) {
		return nil
	}
	waits := c.begun // a new answer waits outside of its reading
	if ctx.Err() == nil && c.takeTurn(ctx, waits) {
		return nil
	}
	if !waits {
		return errNoTurn
	}
	return refusal("read smaller ranges, and send fewer such requests at a time",
		"node %s could not read the rows of table %s in time: the request has visited %d", c.budget.o.Node, c.holder.Table, c.rows)
}

// Await is Wait for a request with a deadline. If the wait is too long, the error is too-many-requests.
func (c *Reservation) Await(ctx context.Context, bytes int) error {
	limited, cancel := halfway(ctx)
	defer cancel()
	if err := c.Wait(limited, bytes); err != nil {
		return refusal("retry later, and read large ranges in pages",
			"node %s has no room for a large answer from table %s: other answers, of this table or of others, are still being sent", c.budget.o.Node, c.holder.Table)
	}
	return nil
}

// AwaitTurn empties the reservation, and waits for a turn. If the wait is too long, the error is too-many-requests.
func (c *Reservation) AwaitTurn(ctx context.Context) error {
	c.Release()
	limited, cancel := halfway(ctx)
	defer cancel()
	if ctx.Err() == nil && c.takeTurn(limited, true) {
		return nil
	}
	return refusal("retry later, and send fewer such requests at a time",
		"node %s is busy with large reads or writes of table %s", c.budget.o.Node, c.holder.Table)
}

func refusal(hint, format string, args ...any) error {
	return &api.Error{Code: api.CodeTooMany, RetryAfter: time.Second, Message: fmt.Sprintf(format, args...), Hint: hint}
}

// AfterWrite returns the error of a write that was applied, and whose answer has failed with err. A refusal would tell
// the client that the write had no effect. With this code the router repeats it under its id.
func AfterWrite(err error) error {
	return &api.Error{Code: api.CodeOutcomeUnknown, Message: "the write was applied, but its answer is lost: " + api.AsError(err).Message}
}

// halfway returns a context that ends after half of the time that ctx has left. A request that waited to its deadline
// would get its turn too late, and so would all behind it.
func halfway(ctx context.Context) (context.Context, context.CancelFunc) {
	left := api.Patience
	if deadline, ok := ctx.Deadline(); ok {
		left = time.Until(deadline)
	}
	return context.WithTimeout(ctx, left/2)
}
