package backup_test

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/backup/bucket"
)

// twoParts returns content that needs a multipart upload.
func twoParts() string { return strings.Repeat("0123456789", 32<<20/10+100) }

func putText(t *testing.T, store bucket.Store, name, content string) error {
	t.Helper()
	return store.Put(t.Context(), name, strings.NewReader(content), -1)
}

func getText(t *testing.T, store bucket.Store, name string) (string, error) {
	t.Helper()
	body, err := store.Get(t.Context(), name)
	if err != nil {
		return "", err
	}
	defer body.Close()
	content, err := io.ReadAll(body)
	return string(content), err
}

func expectObject(t *testing.T, store bucket.Store, name, want string) {
	t.Helper()
	if got, err := getText(t, store, name); err != nil || got != want {
		t.Errorf("%s has %d bytes, %.20q, want %d, %.20q: %v", name, len(got), got, len(want), want, err)
	}
}

func expectMark(t *testing.T, what string, err, want error) {
	t.Helper()
	if !errors.Is(err, want) {
		t.Errorf("%s: got %v, want %v", what, err, want)
	}
}

// atEnd is an empty reader that calls a function.
type atEnd func()

func (f atEnd) Read([]byte) (int, error) {
	f()
	return 0, io.EOF
}

// checkStore holds a store to the contract of bucket.Store, for one writer.
func checkStore(t *testing.T, store bucket.Store) {
	t.Helper()
	objects := map[string]string{"tag": "<p \x00\x01", "a b+c%é": "text", "large": twoParts()}
	for name, content := range objects {
		name = "run/" + name
		broken := io.MultiReader(strings.NewReader(content), iotest.ErrReader(io.ErrUnexpectedEOF))
		expectMark(t, "content that breaks off", store.Put(t.Context(), name, broken, -1), io.ErrUnexpectedEOF)
		_, err := getText(t, store, name)
		expectMark(t, "a missing object", err, fs.ErrNotExist)
		succeed(t, putText(t, store, name, content))
		expectMark(t, "a second put", putText(t, store, name, "other"), fs.ErrExist)
		expectObject(t, store, name, content)
	}
	if top, err := store.List(t.Context(), ""); err != nil || len(top) != 1 || !top[0].Folder {
		t.Errorf("the top: %v, %v", top, err)
	}
	entries, err := store.List(t.Context(), "run")
	if err != nil || len(entries) != len(objects) {
		t.Errorf("the folder: %v, %v", entries, err)
	}
	for _, e := range entries {
		if e.Size != int64(len(objects[e.Name])) || e.Cold || e.Folder {
			t.Errorf("listed: %+v", e)
		}
		succeed(t, store.Delete(t.Context(), "run/"+e.Name))
		succeed(t, store.Delete(t.Context(), "run/"+e.Name))
	}
	if entries, err = store.List(t.Context(), "run"); err != nil || len(entries) > 0 {
		t.Errorf("after the deletes: %v, %v", entries, err)
	}
}

// checkRace lets writers finish together after each has found the name free. Exactly one must succeed.
func checkRace(t *testing.T, store bucket.Store, name, content string, writers int) {
	t.Helper()
	var reading, writing sync.WaitGroup
	reading.Add(writers)
	results := make([]error, writers)
	for i := range results {
		writing.Go(func() {
			arrive := sync.OnceFunc(reading.Done)
			defer arrive()
			results[i] = store.Put(t.Context(), name, io.MultiReader(strings.NewReader(fmt.Sprint(content, i)), atEnd(arrive), atEnd(reading.Wait)), -1)
		})
	}
	writing.Wait()
	winner := slices.Index(results, nil)
	for i, err := range results {
		if i != winner {
			expectMark(t, "a later writer of "+name, err, fs.ErrExist)
		}
	}
	expectObject(t, store, name, fmt.Sprint(content, winner))
}

func checkStoreAndRaces(t *testing.T, store bucket.Store) {
	t.Helper()
	checkStore(t, store)
	checkRace(t, store, "small", "text", 2)
	checkRace(t, store, "large", twoParts(), 2)
}

func TestStoreInADirectoryKeepsTheContract(t *testing.T) {
	store, err := bucket.Open(t.TempDir(), bucket.Options{})
	succeed(t, err)
	checkStoreAndRaces(t, store)
	for i := range 200 {
		checkRace(t, store, fmt.Sprint(i), "text", 8)
	}
}

func TestStoreInSeaweedFSKeepsTheContract(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	var site archiveSite
	site.startSeaweed(t)
	checkStoreAndRaces(t, site.store(t))
}

func TestStoreKeepsTheContractWhenAnswersAreLost(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	synctest.Test(t, func(t *testing.T) {
		var seen sync.Map
		m := newS3Mock(nil)
		m.setFault(func(w http.ResponseWriter, r *http.Request) bool {
			if _, again := seen.LoadOrStore(r.Method+r.URL.String(), true); again {
				return false
			}
			if r.Header.Get("If-None-Match") != "" {
				m.apply(r)
			}
			io.Copy(io.Discard, r.Body)
			return answering(504, "timeout")(w, r)
		})
		checkStoreAndRaces(t, m.open(t, nil))
		if len(m.uploads) > 0 {
			t.Errorf("%d uploads stay open", len(m.uploads))
		}
	})
}

func TestStoreKeepsTheContractWithoutConditionalWrites(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	var rejected atomic.Int32
	checkStore(t, newS3Mock(func(w http.ResponseWriter, r *http.Request) bool {
		answered := rejectingConditions(501, "NotImplemented")(w, r)
		if answered {
			rejected.Add(1)
		}
		return answered
	}).open(t, nil))
	if rejected.Load() != 1 {
		t.Errorf("the condition was sent %d times", rejected.Load())
	}
}

func TestStoreKeepsTheContractUnderGooglesName(t *testing.T) {
	checkStore(t, newS3Mock(rejectingConditions(400, "Unexpected")).open(t, s3Env("http://storage.googleapis.com")))
}
