package looking

import "context"

// A client sends Header with HeaderValue if the context of its request is marked.
const (
	Header      = "Tidal-Only-Looks"
	HeaderValue = "true"
)

type markKey struct{}

// Mark returns a context whose requests only look.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, markKey{}, true) }

// Unmark returns a context whose requests count as those of an application.
func Unmark(ctx context.Context) context.Context {
	if !IsMarked(ctx) {
		return ctx
	}
	return context.WithValue(ctx, markKey{}, false)
}

// IsMarked reports whether the requests of a context only look.
func IsMarked(ctx context.Context) bool {
	isMarked, _ := ctx.Value(markKey{}).(bool)
	return isMarked
}
