package answer

import (
	"errors"
	"fmt"
	"math"

	"tidal/node/api"
	"tidal/node/internal/sys/quota"
)

const (
	// baseMemory is the memory of a small node's caches and buffers, whatever it answers.
	baseMemory = 128 << 20
	// answerCopies is the number of forms that an answer has in memory at once: its rows, its
	// encoding between the layers of a node, and its encoding for the client.
	answerCopies = 3
	// alwaysAllowed is above the largest page and the largest value, so that pages work under any limit.
	alwaysAllowed = 32 << 20
)

// ErrTooLarge is part of the error for an answer that the memory limit of the process does not allow.
var ErrTooLarge = errors.New("the answer exceeds the memory limit")

// largestAnswer returns the size of the largest answer under a memory limit. For example, a
// container of 512 MiB has a heap of 460 MiB, which allows 110 MiB. With 2 GiB the result is above
// the fixed limits of package history.
func largestAnswer(memory quota.Memory) int {
	if memory == 0 {
		return math.MaxInt
	}
	fitting := (int64(memory) - baseMemory) / answerCopies
	return int(min(max(fitting, alwaysAllowed), math.MaxInt))
}

// Largest returns the size in bytes of the largest answer that the memory limit allows.
func (b *Budget) Largest() int { return b.largest }

// CheckSize refuses an answer that could exhaust the memory of the process. Call it before that
// memory is allocated. The code is too-large, because no client repeats that at the next node.
func (r *Reservation) CheckSize(bytes int) error {
	if r == nil || bytes <= r.budget.largest {
		return nil
	}
	return errors.Join(&api.Error{
		Code: api.CodeTooLarge,
		Message: fmt.Sprintf("the answer has more than %d MiB, which is the most that the memory limit of %q allows",
			r.budget.largest>>20, r.budget.o.Node),
		Hint: "read the range in pages, with a limit on the number of rows",
	}, ErrTooLarge)
}
