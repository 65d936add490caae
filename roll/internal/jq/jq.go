package jq

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"runtime/metrics"
	"strings"
	"sync"
	"time"

	"github.com/itchyny/gojq"

	"tidal/node/kit/sleep"
)

const (
	timeLimit           = 2 * time.Second
	memoryLimit         = 128 << 20 // Bytes by which the heap may grow during one evaluation.
	memoryCheckInterval = 2 * time.Millisecond
	maxSourceBytes      = 16 << 10
	maxResultValues     = 10_000
)

// Expression is a compiled expression. It is safe for concurrent use.
type Expression struct {
	code      *gojq.Code
	variables []string
}

// SyntaxError is an expression that cannot be compiled.
type SyntaxError struct {
	// LinesBefore counts the expression's lines before the fault. It is 0 if the place is unknown.
	LinesBefore int
	Err         error
}

// Error implements error.
func (e *SyntaxError) Error() string { return e.Err.Error() }

// RefusalError is the negative answer of an expression that works: it gave false, null or nothing,
// or it called error("REASON").
type RefusalError struct {
	Reason   string
	IsRaised bool // It has called error.
}

// Error implements error.
func (e *RefusalError) Error() string { return e.Reason }

// Compile compiles an expression that may use the named variables, such as $host for "host". The
// error is a *SyntaxError.
func Compile(source string, variables []string) (*Expression, error) {
	if strings.TrimSpace(source) == "" || len(source) > maxSourceBytes {
		return nil, &SyntaxError{Err: fmt.Errorf("it is empty, or longer than %d bytes", maxSourceBytes)}
	}
	query, err := gojq.Parse(source)
	if err != nil {
		invalid := &SyntaxError{Err: err}
		if place, ok := errors.AsType[*gojq.ParseError](err); ok {
			before := strings.TrimRight(source[:min(place.Offset, len(source))], "\n")
			invalid.LinesBefore = strings.Count(before, "\n")
		}
		return nil, invalid
	}
	names := []string{"$ANSWERS"}
	for _, name := range variables {
		names = append(names, "$"+name)
	}
	code, err := gojq.Compile(query, gojq.WithVariables(names))
	if err != nil {
		return nil, &SyntaxError{Err: err}
	}
	return &Expression{code: code, variables: variables}, nil
}

// Evaluate returns the expression's first result: a string as it is, and anything else as JSON.
// The answer may have several JSON documents. The first is the input, and $ANSWERS lists them all.
func (e *Expression) Evaluate(ctx context.Context, answer string, values map[string]string) (string, error) {
	documents, err := decode(answer)
	if err != nil {
		return "", err
	}
	arguments := []any{documents}
	for _, name := range e.variables {
		arguments = append(arguments, values[name])
	}

	var guard sync.WaitGroup
	defer guard.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	heapBefore := heapBytes()
	guard.Go(func() { cancel(awaitExcess(ctx, heapBefore)) })

	result, _ := e.code.RunWithContext(ctx, documents[0], arguments...).Next()
	failure, hasFailed := result.(error)
	switch {
	case hasFailed && ctx.Err() != nil:
		return "", context.Cause(ctx)
	case hasFailed:
		return "", explain(failure)
	case result == nil:
		return "", &RefusalError{Reason: "its jq expression finds nothing"}
	case result == false:
		return "", &RefusalError{Reason: "its jq expression is false"}
	}
	return format(result)
}

// awaitExcess returns an error as soon as a limit is passed, or nil when ctx ends. Go cannot tell
// which goroutine has allocated memory, so the growth of the whole heap counts.
func awaitExcess(ctx context.Context, heapBefore uint64) error {
	deadline := time.Now().Add(timeLimit)
	for sleep.For(ctx, memoryCheckInterval) {
		if heapBytes() > heapBefore+memoryLimit {
			return fmt.Errorf("its jq expression needs more than %d MiB", memoryLimit>>20)
		}
		if time.Now().After(deadline) {
			return fmt.Errorf("its jq expression did not end within %s", timeLimit)
		}
	}
	return nil
}

func heapBytes() uint64 {
	samples := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64()
}

func decode(answer string) ([]any, error) {
	decoder := json.NewDecoder(strings.NewReader(answer))
	decoder.UseNumber() // The ids of etcd's members do not fit a float64.
	var documents []any
	for {
		var document any
		err := decoder.Decode(&document)
		switch {
		case errors.Is(err, io.EOF) && len(documents) == 0:
			return nil, errors.New("its answer is empty, and jq needs JSON")
		case errors.Is(err, io.EOF):
			return documents, nil
		case err != nil:
			return nil, fmt.Errorf("its answer is not JSON: %w", err)
		}
		documents = append(documents, document)
	}
}

// explain tells a call of error apart from a fault, such as a field that has another type.
func explain(failure error) error {
	raised, isRaised := errors.AsType[gojq.ValueError](failure)
	if !isRaised {
		return fmt.Errorf("its jq expression fails: %w", failure)
	}
	reason, err := format(raised.Value())
	if err != nil {
		return err
	}
	return &RefusalError{Reason: reason, IsRaised: true}
}

func format(result any) (string, error) {
	if text, isText := result.(string); isText {
		return text, nil
	}
	if isHuge(result) {
		return "", fmt.Errorf("the result of its jq expression has more than %d values", maxResultValues)
	}
	text, err := gojq.Marshal(result)
	return string(text), err
}

// isHuge counts the values of a result. Arrays can share their elements, so a result that takes
// little memory can still be endless as text.
func isHuge(result any) bool {
	values := []any{result}
	for i := 0; i < len(values) && len(values) <= maxResultValues; i++ {
		switch container := values[i].(type) {
		case []any:
			values = append(values, container...)
		case map[string]any:
			for _, value := range container {
				values = append(values, value)
			}
		}
	}
	return len(values) > maxResultValues
}
