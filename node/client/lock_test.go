package client_test

import (
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"tidal/node/client"
)

func TestContenderWatchesOnlyItsPredecessorAndThenItsOwnRow(t *testing.T) {
	inBubble(t, func(t *testing.T, w *network) {
		t.Helper()
		const own, holder, later = `{"key":"l/1","created":"2-5"}`, `{"key":"l/3","created":"2-3"}`, `{"key":"l/4","created":"2-6"}`
		answers := []string{
			`{"version":"2-5","results":[{},{"rows":[` + own + `,{"key":"l/2","created":"2-4"},` + holder + `]}]}`,
			`{"version":"2-7","results":[{"rows":[` + own + `,` + holder + `,` + later + `]}]}`, // l/2 has given up
			`{"version":"2-9","results":[{"rows":[` + own + `,` + later + `]}]}`,
		}
		var reads atomic.Int32
		watched := make(chan string, 10)
		c := historyNodes(t, w, func(_ int, path string, w http.ResponseWriter, r *http.Request) {
			switch path {
			case "txn":
				fmt.Fprint(w, answers[reads.Add(1)-1])
			case "changes":
				key := r.URL.Query().Get("key")
				watched <- key + " after " + r.URL.Query().Get("after")
				fmt.Fprint(w, revisionLine(10, key)) // a new value ends no wait
				if key != "l/1" {
					fmt.Fprintf(w, `{"version":"2-b","changes":[{"key":%q,"deleted":true}]}`+"\n", key)
				}
				fallSilent(w, r)
			default:
				fmt.Fprint(w, `{"id":"1","ttl_seconds":30}`)
			}
		})
		l, err := c.Lock(t.Context(), "t", "l", client.LockOptions{})
		if err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		held, cancel := l.Context(t.Context())
		defer cancel()
		got, want := []string{<-watched, <-watched, <-watched}, []string{"l/2 after 2-5", "l/3 after 2-7", "l/1 after 2-9"}
		if !slices.Equal(got, want) || held.Err() != nil {
			t.Errorf("watched %q, want %q; the lock's context: %v", got, want, held.Err())
		}
		if err = l.Unlock(t.Context()); err != nil {
			t.Error(err)
		}
	})
}
