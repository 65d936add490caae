package server

import (
	"context"
	"errors"
	"net/http"
	"time"

	"tidal/node/api"
)

// adminTimeout is the time limit of administrative requests, such as creating a table.
const adminTimeout = 30 * time.Second

// answerChange makes an administrative change, and answers with its result.
func answerChange[T any](x *exchange, status int, change func(context.Context) (T, error)) error {
	ctx, cancel := x.adminContext()
	defer cancel()

	result, err := change(ctx)
	if err != nil {
		return x.changeError(ctx, err)
	}
	return x.json(status, result)
}

// confirmChange makes an administrative change that has no result, and answers 204.
func (x *exchange) confirmChange(change func(context.Context) error) error {
	ctx, cancel := x.adminContext()
	defer cancel()

	if err := change(ctx); err != nil {
		return x.changeError(ctx, err)
	}
	x.writeHeader(http.StatusNoContent)
	return nil
}

// adminContext returns a context limited by adminTimeout and the client's timeout.
func (x *exchange) adminContext() (context.Context, context.CancelFunc) {
	return x.contextWithin(adminTimeout)
}

// contextWithin returns a context limited by maximum and the client's timeout. Only the client's
// timeout includes the time in which the body has arrived, or a slow upload could never succeed.
func (x *exchange) contextWithin(maximum time.Duration) (context.Context, context.CancelFunc) {
	if x.timeout > 0 {
		maximum = min(maximum, time.Until(x.deadline()))
	}
	return context.WithTimeout(x.r.Context(), maximum)
}

// changeError turns the timeout of a change into outcome-unknown. Other errors pass through.
func (x *exchange) changeError(ctx context.Context, err error) error {
	if api.CodeOf(err) != "" || !errors.Is(ctx.Err(), context.DeadlineExceeded) {
		return err
	}
	return &api.Error{
		Code:       api.CodeOutcomeUnknown,
		Message:    "the change was not confirmed in time; it may still be applied",
		Hint:       "retry the request; repeating an applied change has no effect",
		RetryAfter: time.Second,
	}
}
