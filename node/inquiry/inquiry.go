package inquiry

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"sync"
	"time"

	"tidal/node/api"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/progress"
)

// Answer is the reply of one member.
type Answer[T any] struct {
	Node  string
	Value T
	Err   error
}

// AskEach asks all members at the same time, and gives each so long without progress. The answers are in the order of the members.
func AskEach[T any](ctx context.Context, members []api.Member, limit time.Duration, ask func(ctx context.Context, node, address string) (T, error)) []Answer[T] {
	answers := make([]Answer[T], len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		address := m.Address
		if m.Lease != nil {
			address = m.Lease.Address
		}
		asking.Go(func() {
			limited, cancel := progress.WithTimeout(ctx, limit)
			defer cancel()
			value, err := ask(limited, m.Node, address)
			answers[i] = Answer[T]{m.Node, value, err}
		})
	}
	asking.Wait()
	return answers
}

// Incomplete returns the error of a command that has printed what some of the members have answered, or nil if all did.
func Incomplete[T any](answers []Answer[T]) error {
	var causes []string
	var first error
	for _, a := range answers {
		if a.Err != nil {
			causes = append(causes, fmt.Sprintf("node %s: %v", a.Node, a.Err))
			first = cmp.Or(first, a.Err)
		}
	}
	switch len(causes) {
	case 0:
		return nil
	case len(answers):
		return fmt.Errorf("no node has answered: %w", first)
	}
	return fault.WithCode(fault.Degraded, fmt.Errorf("incomplete: %s", phrase.FirstFew(causes)))
}

// AllTables is the query for every table.
func AllTables() api.TableQuery { return api.TableQuery{Limit: math.MaxInt} }
