package answer

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
	"tidal/node/internal/sys/trace"
)

// The errors with which Costs end an attempt that must wait first.
var (
	errNoMemory = errors.New("the answer must wait for memory")
	errNoSlice  = errors.New("the answer must wait for a time slice")
)

// Costs is told what reading an answer takes. An error of either function must end the reading.
type Costs struct {
	// Work counts rows that are visited, as a store.Meter. It may wait.
	Work func(rows int) error
	// Hold is called with the answer's bytes and rows so far, if possible before that memory is allocated.
	Hold func(bytes, rows int) error
}

// Read calls read until the reservation in ctx has had the memory and the time slices for a whole answer. Each wait for memory or for
// the first time slice comes between two calls, so a waiting request holds no rows and no view of the database.
//
// If a wait is too long, the error is too-many-requests. After any error the reservation is empty.
func Read[A any](ctx context.Context, read func(Costs) (*A, error)) (*A, error) {
	r := From(ctx)
	tr := trace.From(ctx)
	tr.Enter(trace.Read)
	size := 0
	visited := 0
	defer func() { tr.AddRows(visited) }()
	if r == nil {
		count := func(rows int) error {
			visited += rows
			return nil
		}
		return read(Costs{Work: count, Hold: func(int, int) error { return nil }})
	}
	costs := Costs{
		Work: func(rows int) error {
			visited += rows
			return r.work(ctx, rows)
		},
		Hold: func(bytes, rows int) error {
			size = bytes + rows*rowBytes
			if err := r.CheckSize(size); err != nil {
				return err
			}
			return r.grow(size)
		},
	}
	whole, err := read(costs)
	switch {
	case err == nil:
		r.Try(size) // gives back what it took in advance
		return whole, nil
	case errors.Is(err, errNoMemory):
		err = r.Await(ctx, r.budget.withRest(size))
	case errors.Is(err, errNoSlice):
		err = r.AwaitTurn(ctx)
	}
	if err != nil {
		r.Release()
		return nil, err
	}
	visited = 0 // only the last attempt counts
	// The wait may have left too little time. A node that has forwarded the request must get that refusal before the deadline.
	limited, cancel := context.WithTimeout(ctx, timeLeft(ctx)*15/16)
	defer cancel()
	return Read(limited, read)
}

// grow raises the reservation to a size. It takes a little more if it can, so that not every row needs the budget's lock.
func (r *Reservation) grow(bytes int) error {
	if r.budget.counted(bytes) <= max(r.bytes, FreeBytes) || r.Try(bytes+bytes/16) || r.Try(bytes) {
		return nil
	}
	return errNoMemory
}

// withRest returns the memory to wait for if a part of an answer has a size. Doubling bounds the attempts.
// A large answer takes at least a portion: if many began with less, all would outgrow their memory together.
func (b *Budget) withRest(bytes int) int {
	if bytes <= smallBytes {
		return min(2*bytes, smallBytes)
	}
	return max(2*bytes, b.shared.limit/portions)
}

// work implements Costs.Work.
func (r *Reservation) work(ctx context.Context, rows int) error {
	if !r.needsSlice(rows) {
		return nil
	}
	waits := r.begun // a new answer waits outside of its reading
	if ctx.Err() == nil && r.takeSlice(ctx, waits) {
		return nil
	}
	if !waits {
		return errNoSlice
	}
	return r.refuse(quota.Processor, "read smaller ranges, and send fewer such requests at a time",
		fmt.Sprintf("node %s could not read the rows of table %s in time: the request has visited %d", r.budget.o.Node, r.holder.Table, r.rows))
}

// Await is Try and then Wait, for a request with a deadline. If the wait is too long, the error is too-many-requests.
func (r *Reservation) Await(ctx context.Context, bytes int) error {
	if r.Try(bytes) {
		return nil
	}
	limited, cancel := halfway(ctx)
	defer cancel()
	if err := r.Wait(limited, bytes); err != nil {
		r.lacked = bytes
		return r.refuse(quota.Answers, "retry later, and read large ranges in pages",
			fmt.Sprintf("node %s has no memory for a large answer from table %s: other answers are still being sent", r.budget.o.Node, r.holder.Table))
	}
	return nil
}

// AwaitLacked comes before each attempt of a request. If an earlier attempt has found no memory, it waits for that memory, so
// that the answer is not read and dropped again and again.
func (r *Reservation) AwaitLacked(ctx context.Context) error { return r.Await(ctx, r.lacked) }

// AwaitTurn empties the reservation, and waits for a time slice. If the wait is too long, the error is too-many-requests.
func (r *Reservation) AwaitTurn(ctx context.Context) error {
	r.Release()
	limited, cancel := halfway(ctx)
	defer cancel()
	if ctx.Err() == nil && r.takeSlice(limited, true) {
		return nil
	}
	return r.refuse(quota.Processor, "retry later, and send fewer such requests at a time",
		fmt.Sprintf("node %s is busy with large reads or writes of table %s", r.budget.o.Node, r.holder.Table))
}

func (r *Reservation) refuse(lacking quota.Budget, hint, message string) error {
	r.budget.o.Meter.Refused(lacking)
	return &api.Error{Code: api.CodeTooMany, RetryAfter: time.Second, Message: message, Hint: hint}
}

// AfterWrite returns the error of a write that was applied, and whose answer has failed with err. A refusal would tell
// the client that the write had no effect. With this code the router repeats it under its id.
// An answer that is too large would be so again, so that error keeps its code and says what happened.
func AfterWrite(err error) error {
	if errors.Is(err, ErrTooLarge) {
		return &api.Error{
			Code:    api.CodeTooLarge,
			Message: "the transaction was applied, but " + api.AsError(err).Message,
			Hint:    "do not repeat it; ask for fewer rows or previous values in one transaction",
		}
	}
	return &api.Error{Code: api.CodeOutcomeUnknown, Message: "the write was applied, but its answer is lost: " + api.AsError(err).Message}
}

// halfway returns a context that ends after half of the time that ctx has left. A request that waited to its deadline
// would get its time slice too late, and so would all behind it.
func halfway(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, timeLeft(ctx)/2)
}

func timeLeft(ctx context.Context) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return time.Until(deadline)
	}
	return api.Patience
}
