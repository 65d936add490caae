package client_test

import (
	"context"
	"fmt"
	"net/http"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// timeoutBetweenRetries ends a call during a pause. A timeout during an attempt would make its outcome unknown anyway.
const timeoutBetweenRetries = 1050 * time.Millisecond

// If a used connection breaks, net/http itself sends a request with an Idempotency-Key again, and
// returns only the answer to the second copy. A refusal of that copy says nothing about the first.
func TestRefusalOfAResentWriteDoesNotHideItsFirstCopy(t *testing.T) {
	t.Parallel()

	writes := map[string]func(context.Context, *client.Client) error{
		"put": func(ctx context.Context, c *client.Client) error {
			_, err := c.Put(ctx, "t", "k", []byte("v"), client.WriteOptions{Key: "mine"})
			return err
		},
		"delete": func(ctx context.Context, c *client.Client) error {
			return c.Delete(ctx, "t", "k", client.WriteOptions{Key: "mine"})
		},
	}
	resultOfRefusal := map[api.Code]api.Code{
		api.CodeNoOwner:   api.CodeOutcomeUnknown,
		api.CodeTableFull: api.CodeOutcomeUnknown,
		api.CodeForbidden: api.CodeOutcomeUnknown,
		// The table gives this answer itself, and gives both copies the same one.
		api.CodePreconditionFailed: api.CodePreconditionFailed,
	}

	for name, write := range writes {
		for refusal, want := range resultOfRefusal {
			for _, once := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/once=%t", name, refusal, once), func(t *testing.T) {
					t.Parallel()
					inBubble(t, func(t *testing.T, w *network) {
						t.Helper()
						s := w.node(t, acceptThenBreakOffThenRefuse(refusal))
						c := w.client(t, client.Options{Endpoints: []string{s.URL}, Timeout: timeoutBetweenRetries, Once: once})
						put(t, c, "t") // This leaves a used connection.

						if err := write(t.Context(), c); api.CodeOf(err) != want {
							t.Errorf("the error is %q, want the code %s", err, want)
						}
					})
				})
			}
		}
	}
}

// A write that is refused on a connection that stays whole has certainly not been applied.
func TestRefusalOfAWriteThatWasSentOnceIsDefinite(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		s := w.node(t, func(_ int, w http.ResponseWriter, _ *http.Request) { problem(w, api.CodeNoOwner) })
		c := w.client(t, client.Options{Endpoints: []string{s.URL}, Timeout: timeoutBetweenRetries})

		_, err := c.Put(t.Context(), "t", "k", nil, client.WriteOptions{})
		if api.CodeOf(err) != api.CodeNoOwner {
			t.Errorf("the error is %q after %d attempts", err, len(s.asked()))
		}
	})
}

// Without the same key in each attempt, the table would apply the transaction twice.
func TestTransactionThatWritesInEitherBranchIsRepeatedWithOneKey(t *testing.T) {
	t.Parallel()
	read := []api.Operation{{Key: "k", Get: true}}
	write := []api.Operation{{Key: "k", Value: []byte("v")}}
	transactions := map[string]api.Txn{
		"then": {Then: write, Else: read},
		"else": {Then: read, Else: write},
	}

	for branch, transaction := range transactions {
		t.Run(branch, func(t *testing.T) {
			t.Parallel()
			inBubble(t, func(t *testing.T, w *network) {
				t.Helper()
				s := w.node(t, breakOffThenAnswerTransaction)
				c := w.client(t, client.Options{Endpoints: []string{s.URL}})
				if _, err := c.Txn(t.Context(), "t", transaction, client.BatchOptions{}); err != nil {
					t.Fatal(err)
				}

				var keys []string
				for _, attempt := range s.asked() {
					keys = append(keys, attempt.header.Get(api.HeaderIdempotency))
				}
				if len(keys) != 2 || keys[0] == "" || keys[0] != keys[1] {
					t.Errorf("the attempts have the keys %q, want one key twice", keys)
				}
			})
		})
	}
}

func breakOffThenAnswerTransaction(requestNumber int, w http.ResponseWriter, _ *http.Request) {
	if requestNumber == 0 {
		breakOff(w)
		return
	}
	_, _ = w.Write([]byte(`{"succeeded":true,"version":"2-12"}`))
}

func acceptThenBreakOffThenRefuse(refusal api.Code) func(int, http.ResponseWriter, *http.Request) {
	return func(requestNumber int, w http.ResponseWriter, _ *http.Request) {
		switch requestNumber {
		case 0:
			written(w)
		case 1:
			breakOff(w)
		default:
			problem(w, refusal)
		}
	}
}
