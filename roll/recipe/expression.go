package recipe

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidal/roll/internal/jq"
)

// commandOutputKept is the number of bytes that roll.Process keeps from the end of an output.
const commandOutputKept = 64 << 10

// ExpressionError is a jq expression that cannot be compiled. Read returns it among its errors.
type ExpressionError struct {
	Key         string // The key within the cluster, such as "safe.jq".
	LinesBefore int    // The number of the expression's lines before the fault.

	cause error
}

// Error implements error.
func (e *ExpressionError) Error() string {
	return fmt.Sprintf("%s is not a valid expression: %v", e.Key, e.cause)
}

// compileExpression compiles the jq expression of a probe. Each key of vars becomes a jq variable,
// except for the keys that refer to a peer.
func compileExpression(source string, vars map[string]string) (*jq.Expression, error) {
	ofPeer := func(name string) bool { return strings.HasPrefix(name, peerPrefix) }
	return jq.Compile(source, slices.DeleteFunc(slices.Sorted(maps.Keys(vars)), ofPeer))
}

// evaluate applies the probe's jq expression, if it has one, to the answer a. If the expression is
// faulty, the result says that the probe cannot run. It must not look like a negative answer, or a
// broken leader probe would make the leader look like a follower.
func (p Probe) evaluate(ctx context.Context, a answer, vars map[string]string, s secrets) answer {
	if p.expression == nil || a.err != nil {
		return a
	}
	if p.url == "" && len(a.text) >= commandOutputKept {
		return answer{err: cannotRunf("it prints %d KiB or more, which is too much for jq", commandOutputKept>>10)}
	}
	text, err := p.expression.Evaluate(ctx, a.text, vars)
	if err == nil {
		return answer{text: text}
	}
	message := shortened(s.hide(err.Error()))
	refusal, refuses := errors.AsType[*jq.RefusalError](err)
	if refuses && refusal.IsRaised {
		return answer{err: raisedError{errors.New(message)}}
	}
	if refuses {
		return answer{err: errors.New(message)}
	}
	// jq's error messages quote the start of a value, and hide would not recognise a secret that is
	// cut off there. So drop the quotation if the answer contains a secret.
	if s.hide(a.text) != a.text {
		message, _, _ = strings.Cut(message, " (")
	}
	return answer{err: cannotRunf("%s", message)}
}

// raisedError is the negative answer of a jq expression that has called error("REASON").
type raisedError struct{ error }

func cannotRunf(format string, args ...any) error {
	return noAnswerError{error: fmt.Errorf(format, args...), cannotRun: true}
}
