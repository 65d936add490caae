package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidal/cmd/tidal/e2e/inmemory"
	"tidal/node/backup/bucket"
)

// expectFailure checks the text of an error, and that it has exactly some marks.
func expectFailure(t *testing.T, err error, says string, marks ...error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), says) {
		t.Errorf("got %v, want %q", err, says)
	}
	for _, mark := range []error{fs.ErrExist, fs.ErrNotExist, bucket.ErrRefused, bucket.ErrCold, bucket.ErrTooLarge} {
		if errors.Is(err, mark) != slices.Contains(marks, mark) {
			t.Errorf("%v: is %q: %t", err, mark, errors.Is(err, mark))
		}
	}
}

func TestStoreNamesTheCauseOfAFailureOnEveryVerb(t *testing.T) {
	for _, c := range []struct {
		status     int
		body, says string
		marks      []error
	}{
		{404, "", "404 Not Found, but the answer is not from S3", nil},
		{404, "<html><body>no route</body></html>", "not from S3", nil},
		{200, "\n<!DOCTYPE html><html><body>Listen: sign in</body></html>", "not from S3", nil},
		{200, "<h1>It works</h1>", "not from S3", nil},
		{502, "<html>down</html>", "502 Bad Gateway", nil},
		{400, s3Document("ExpiredToken"), "expired", nil},
		{403, s3Document("RequestTimeTooSkewed"), "clocks", nil},
		{503, s3Document("SlowDown"), "SlowDown", nil},
		{409, s3Document("ConditionalRequestConflict"), "Conflict", nil},
		{404, s3Document("NoSuchBucket"), "NoSuchBucket", []error{bucket.ErrRefused}},
		{403, s3Document("AccessDenied"), "AccessDenied", []error{bucket.ErrRefused}},
	} {
		for _, region := range []string{"here", ""} {
			synctest.Test(t, func(t *testing.T) {
				env := s3Env("http://s3.invalid")
				env["AWS_REGION"] = region
				m := newS3Mock(answering(c.status, c.body))
				store := m.open(t, env)
				put := func() error { return store.Put(t.Context(), "x", bytes.NewReader([]byte("text")), 4) }
				_, err := getText(t, store, "x")
				expectFailure(t, err, c.says, c.marks...)
				_, err = store.List(t.Context(), "")
				expectFailure(t, err, c.says, c.marks...)
				expectFailure(t, store.Delete(t.Context(), "x"), c.says, c.marks...)
				expectFailure(t, put(), c.says, c.marks...)
				if region != "" {
					m.setFault(answering(c.status, c.body, "PUT"))
					expectFailure(t, put(), c.says, c.marks...)
				}
			})
		}
	}
}

func TestStoreTakesABareSuccessForNoWriteAndNoList(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newS3Mock(func(w http.ResponseWriter, r *http.Request) bool {
			w.Header().Del("ETag")
			return answering(200, "<ok/>", "PUT", "GET")(w, r)
		}).open(t, nil)
		expectFailure(t, putText(t, store, "x", "text"), "not from S3")
		_, err := store.List(t.Context(), "")
		expectFailure(t, err, "not from S3")
	})
}

func TestStoreTakesAMissingTokenForNoMissingObject(t *testing.T) {
	env := map[string]string{"AWS_ENDPOINT_URL": "http://s3.invalid", "AWS_WEB_IDENTITY_TOKEN_FILE": filepath.Join(t.TempDir(), "token")}
	_, err := getText(t, newS3Mock(nil).open(t, env), "x")
	expectFailure(t, err, "credentials")
}

func TestStoreNamesTheSizeThatAGatewayRefuses(t *testing.T) {
	store := newS3Mock(answering(413, "<html>too large</html>", "PUT")).open(t, nil)
	expectFailure(t, putText(t, store, "x", twoParts()[:2<<20]), "413, for 2.0 MiB", bucket.ErrRefused, bucket.ErrTooLarge)
	expectFailure(t, putText(t, store, "x", twoParts()), "413, for 32.0 MiB", bucket.ErrRefused, bucket.ErrTooLarge)
}

func TestStoreMarksColdObjects(t *testing.T) {
	m := newS3Mock(nil)
	store := m.open(t, nil)
	for class, cold := range map[string]bool{"GLACIER": true, "DEEP_ARCHIVE": true, "GLACIER_IR": false} {
		succeed(t, putText(t, store, class+"/"+class, "text"))
		if entries, err := store.List(t.Context(), class); err != nil || entries[0].Cold != cold {
			t.Errorf("%+v, %v", entries, err)
		}
	}
	m.setFault(answering(403, s3Document("InvalidObjectState"), "GET"))
	_, err := getText(t, store, "GLACIER/GLACIER")
	expectFailure(t, err, "cold storage", bucket.ErrRefused, bucket.ErrCold)
	expectFailure(t, putText(t, store, "GLACIER/GLACIER", "other"), "exists", fs.ErrExist)
}

func TestStoreReplacesNothingWithAWriteOnlyKey(t *testing.T) {
	m := newS3Mock(writeOnly())
	store := m.open(t, nil)
	succeed(t, putText(t, store, "x", "first"))
	expectFailure(t, putText(t, store, "x", "second"), "exists", fs.ErrExist)
	expectFailure(t, putText(t, store, "x", twoParts()), "exists", fs.ErrExist)
	m.setFault(nil)
	expectObject(t, store, "x", "first")
}

func TestStoreAbortsAnInterruptedUpload(t *testing.T) {
	m := newS3Mock(nil)
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	err := m.open(t, nil).Put(ctx, "x", io.MultiReader(strings.NewReader(twoParts()), atEnd(interrupt)), -1)
	expectMark(t, "the put", err, context.Canceled)
	if m.begun != 1 || len(m.uploads) > 0 || len(m.objects) > 0 {
		t.Errorf("%d uploads begun, %d open, %d objects", m.begun, len(m.uploads), len(m.objects))
	}
}

func TestStoreEndsATransferThatHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newS3Mock(func(w http.ResponseWriter, r *http.Request) bool {
			switch r.Method {
			case http.MethodHead:
				return false
			case http.MethodGet:
				fmt.Fprintf(w, "%-10000s", "<ListBucketResult>")
			}
			<-t.Context().Done()
			return true
		}).open(t, nil)
		_, err := getText(t, store, "x")
		expectMark(t, "get", err, os.ErrDeadlineExceeded)
		_, err = store.List(t.Context(), "")
		expectMark(t, "list", err, os.ErrDeadlineExceeded)
		expectFailure(t, putText(t, store, "x", strings.Repeat("x", 1<<20)), "timeout")
	})
}

func TestStoreFinishesASlowTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := newS3Mock(func(_ http.ResponseWriter, r *http.Request) bool {
			var body bytes.Buffer
			for err := error(nil); err == nil; {
				<-time.After(20 * time.Second)
				_, err = io.CopyN(&body, r.Body, 64<<10)
			}
			r.Body = io.NopCloser(&body)
			return false
		}).open(t, nil)
		succeed(t, putText(t, store, "x", strings.Repeat("x", 1<<20)))
		body, err := store.Get(t.Context(), "x")
		succeed(t, err)
		defer body.Close()
		<-time.After(time.Hour) // the reader is busy
		_, err = io.Copy(io.Discard, body)
		succeed(t, err)
	})
}

func TestStoreKeepsTheConnectionsOf32Readers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		port := inmemory.Serve(t, newS3Mock(func(w http.ResponseWriter, r *http.Request) bool {
			<-time.After(time.Second)
			return answering(200, "text")(w, r)
		}))
		var dials atomic.Int32
		store := openWith(t, nil, bucket.Options{Dial: func(ctx context.Context, network, address string) (net.Conn, error) {
			dials.Add(1)
			return port.Dial(ctx, network, address)
		}})
		for range 2 {
			var readers sync.WaitGroup
			for range 32 {
				readers.Go(func() { expectObject(t, store, "x", "text") })
			}
			readers.Wait()
			synctest.Wait()
		}
		if dials.Load() != 32 {
			t.Errorf("%d connections", dials.Load())
		}
	})
}
