package system

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
)

// maxPage limits the size of an HTTP response, in bytes. NATS needs about 1 KiB for each stream and
// each consumer.
const maxPage = 128 << 20

// ErrTimeout is the error of a query that got no answer within its time.
var ErrTimeout = errors.New("it did not answer in time")

// StatusError is an HTTP response whose status is not 200.
type StatusError struct {
	Code int
	Body string
}

// Error implements error.
func (e *StatusError) Error() string {
	body := strings.Join(strings.Fields(e.Body), " ")
	return fmt.Sprintf("%d %s: %.120s", e.Code, http.StatusText(e.Code), body)
}

// Get returns the body of the page at address, as Send does.
func Get(ctx context.Context, client *http.Client, address string) ([]byte, error) {
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, address, http.NoBody)
	if err != nil {
		return nil, err
	}
	return Send(client, request)
}

// Send returns the body of the response to a request, or a *StatusError. It follows no redirect,
// because that may lead to another node.
func Send(client *http.Client, request *http.Request) ([]byte, error) {
	direct := *client
	direct.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	subject := request.Method + " " + request.URL.Redacted()

	response, err := direct.Do(request) //nolint:gosec // The address is that of a member of the operator's own cluster.
	if err != nil {
		return nil, fmt.Errorf("%s: %w", subject, PlainCause(request.Context(), err))
	}
	body, err := io.ReadAll(io.LimitReader(response.Body, maxPage+1))
	if err = errors.Join(err, response.Body.Close()); err != nil {
		return nil, fmt.Errorf("%s: its answer broke off", subject)
	}

	if len(body) > maxPage {
		return nil, Unknownf("%s: its answer is longer than %d MiB", subject, maxPage>>20)
	}
	if response.StatusCode != http.StatusOK && response.StatusCode != http.StatusAccepted {
		return nil, fmt.Errorf("%s: %w", subject, &StatusError{Code: response.StatusCode, Body: string(body)})
	}
	return body, nil
}

// PlainCause shortens the error of a connection that was made under ctx. It leaves out the local port,
// so that a repeated failure has the same text, and does not look like progress to a roll.
func PlainCause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return ErrTimeout
	}
	if operation, ok := errors.AsType[*net.OpError](err); ok {
		return fmt.Errorf("%s: %w", operation.Op, operation.Err)
	}
	if request, ok := errors.AsType[*url.Error](err); ok {
		return request.Err
	}
	return err
}

// NothingListens reports whether a machine has refused a connection. That is the only failure which shows
// that no process runs there. After any other, one may still hold data in its memory.
func NothingListens(err error) bool { return errors.Is(err, syscall.ECONNREFUSED) }

// CheckBoolean refuses the value of a recipe's key unless it is "true" or "false".
func CheckBoolean(key string, values map[string]string) error {
	if text := values[key]; text != "true" && text != "false" {
		return fmt.Errorf(`%s is %q: want "true" or "false"`, key, text)
	}
	return nil
}

// CheckURL refuses the value of a recipe's key unless it is an HTTP or HTTPS address.
func CheckURL(key, text string) error {
	address, err := url.Parse(text)
	isHTTP := err == nil && (address.Scheme == "http" || address.Scheme == "https")
	if !isHTTP || address.Hostname() == "" {
		return fmt.Errorf("%s is %q: want http://HOST:PORT or https://HOST:PORT", key, text)
	}
	return nil
}
