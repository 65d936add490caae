package rig

import (
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/node/api"
)

// fakeFaults are the faults of a fake cluster. A count of n affects every nth row.
type fakeFaults struct {
	lose    int  // acknowledged, not stored
	double  int  // stored again after the answer, so with another version
	resend  int  // applied twice, and answered by the second try
	garble  int  // stored with another value
	hide    int  // missing from n2's local replica
	invent  bool // each write also stores its writer's next row
	refuse  int  // answered 503
	apply   bool // refused writes are stored anyway
	hang    int  // applied, then the connection breaks
	differ  bool // n3's replica disagrees about those rows
	lag     time.Duration
	sick    bool // n1 is not healthy
	receive func(key string)
}

// fake is a cluster of three in one process, with one map for its rows.
type fake struct {
	fakeFaults
	mu struct {
		sync.Mutex
		index int
		rows  map[string]fakeRow
	}
}

type fakeRow struct {
	value   string
	version api.Version
	since   time.Time
	n       int // the row's sequence number
	hung    bool
}

// targets starts the fake's three servers.
func (f *fake) targets(t *testing.T) []Target {
	t.Helper()
	f.mu.rows = map[string]fakeRow{}
	var ts []Target
	for i := range 3 {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { f.serve(i, w, r) }))
		t.Cleanup(s.Close)
		ts = append(ts, Target{Name: fmt.Sprintf("n%d", i+1), Base: s.URL})
	}
	return ts
}

func (f *fake) serve(node int, w http.ResponseWriter, r *http.Request) {
	switch {
	case r.URL.Path == "/health":
		f.mu.Lock()
		sick := f.sick && node == 0
		f.mu.Unlock()
		if sick {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	case r.Method == http.MethodPut:
		f.put(w, r)
	default:
		f.scan(node, w, r)
	}
}

func every(n, each int) bool { return each > 0 && n%each == 0 }

func problem(w http.ResponseWriter, code api.Code, detail string) {
	k := api.KindOf(code)
	if k.Route {
		w.Header().Set(api.HeaderRouteError, string(code))
	}
	w.WriteHeader(k.Status)
	if err := json.NewEncoder(w).Encode(api.Problem{Status: k.Status, Code: code, Detail: detail}); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func (f *fake) put(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.receive != nil {
		f.receive(r.URL.Path)
	}
	f.mu.index++
	n := f.mu.index
	row := fakeRow{value: string(body), version: api.Version{Table: 2, Index: uint64(n)}, since: time.Now().Add(f.lag), n: n}
	if every(n, f.garble) {
		row.value = "x" + row.value[1:]
	}
	if every(n, f.refuse) {
		if f.apply {
			f.mu.rows[r.URL.Path] = row
		}
		problem(w, api.CodeNoOwner, fmt.Sprintf("table has had no owner for %d.5s", n))
		return
	}
	if every(n, f.hang) {
		row.hung = true
		f.mu.rows[r.URL.Path] = row
		panic(http.ErrAbortHandler)
	}
	if every(n, f.resend) {
		problem(w, api.Code("precondition-failed"), "the row is there")
		return
	}
	w.Header().Set("ETag", api.ETag(row.version))
	w.WriteHeader(http.StatusNoContent)
	if every(n, f.double) {
		row.version.Index++
	}
	if !every(n, f.lose) {
		f.mu.rows[r.URL.Path] = row
	}
	if f.invent {
		table, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/v1/tables/"), "/rows/")
		var by Writer
		var seq int
		if _, err := fmt.Sscanf(key, "w%d-%d", &by.ID, &seq); err == nil {
			key = by.Key(seq + 1)
			f.mu.rows["/v1/tables/"+table+"/rows/"+key] = fakeRow{value: string(RowValue(table, key))}
		}
	}
}

// scan answers with short pages, so that the checker must follow them.
func (f *fake) scan(node int, w http.ResponseWriter, r *http.Request) {
	const pageRows = 50
	f.mu.Lock()
	defer f.mu.Unlock()
	local, after := r.URL.Query().Get("consistency") == "local", r.URL.Query().Get("after")
	var page api.Page
	for _, path := range slices.Sorted(maps.Keys(f.mu.rows)) {
		row := f.mu.rows[path]
		key, inTable := strings.CutPrefix(path, r.URL.Path+"/")
		hidden := (every(row.n, f.hide) && node == 1) || (row.hung && f.differ && node == 2) || time.Now().Before(row.since)
		if !inTable || key <= after || (local && hidden) {
			continue
		}
		if len(page.Rows) == pageRows {
			page.Next = page.Rows[pageRows-1].Key
			break
		}
		page.Rows = append(page.Rows, api.Row{Key: key, Version: row.version, Value: []byte(row.value)})
	}
	if err := json.NewEncoder(w).Encode(page); err != nil {
		panic(http.ErrAbortHandler)
	}
}
