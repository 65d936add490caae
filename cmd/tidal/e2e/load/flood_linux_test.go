package load_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

const (
	floodCycle     = 50_000 // requests after which large rows are overwritten, which bounds the data at 2.9 GB
	floodBatchRows = 200
	floodInFlight  = 2000
	floodConns     = 700              // to each node; without a limit, net/http dials once for every request that waits
	floodRamp      = 20 * time.Second // in which the senders start; their handshakes would starve each other
	floodDigits    = 10               // a value begins with the number of its request
)

// floodKind is a kind of request, with its share of the mix.
type floodKind struct {
	name           string
	percent, bytes int
	method         string
}

func floodKinds() []floodKind {
	return []floodKind{
		{"reads", 20, 0, http.MethodGet},
		{"rows of 128 B", 38, 128, http.MethodPut},
		{"rows of 6 KB", 30, 6000, http.MethodPut},
		{"rows of 100 KB", 8, 100_000, http.MethodPut},
		{"batches of 1.2 MB", 4, 6000, http.MethodPost},
	}
}

// flood sends numbered requests of mixed sizes, each once. A number determines its request.
type flood struct {
	c      *rig.Cluster
	tables []string
	mix    []floodKind // one for each percent
	noise  []byte
	client *http.Client
	next   atomic.Int64

	mu       sync.Mutex
	results  []floodResult
	examples map[string]string // by kind of request and status, the first answer that is neither a success nor 429
}

type floodResult struct {
	n      int
	status int // 0: no answer
	took   time.Duration
}

func newFlood(c *rig.Cluster, tables []string) *flood {
	random := make([]byte, 1<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(random)
	f := &flood{examples: map[string]string{}, c: c, tables: tables, noise: base64.StdEncoding.AppendEncode(nil, random)}
	f.client = &http.Client{Timeout: 30 * time.Second, Transport: &http.Transport{
		TLSClientConfig: c.TLS, MaxIdleConnsPerHost: floodConns, MaxConnsPerHost: floodConns,
		IdleConnTimeout: time.Minute, WriteBufferSize: 16 << 10,
	}}
	for _, k := range floodKinds() {
		f.mix = append(f.mix, slices.Repeat([]floodKind{k}, k.percent)...)
	}
	return f
}

func (f *flood) kind(n int) floodKind { return f.mix[n*37%len(f.mix)] }

func (f *flood) table(n int) string { return f.tables[(n%floodCycle+n%floodCycle/100)%len(f.tables)] }

// rows calls each for the rows that a request writes. Small rows are never overwritten, and every batch has one.
func (f *flood) rows(n int, each func(key string, size int)) {
	k := f.kind(n)
	large := fmt.Sprintf("large-%06d", n%floodCycle)
	switch {
	case k.method == http.MethodPost:
		for i := range floodBatchRows {
			each(large+"-"+strconv.Itoa(i), k.bytes)
		}
		each(fmt.Sprintf("small-%09d", n), 128)
	case k.bytes > 128:
		each(large, k.bytes)
	case k.bytes > 0:
		each(fmt.Sprintf("small-%09d", n), k.bytes)
	}
}

// value returns a value in pieces. Copying the large ones would take processor time from the nodes.
func (f *flood) value(n, size int) net.Buffers {
	return net.Buffers{fmt.Appendf(nil, "%0*d", floodDigits, n), f.noise[n*7919%(1<<20):][:size-floodDigits]}
}

// send makes the request with a number, and records the result.
func (f *flood) send(n int) {
	k, path := f.kind(n), fmt.Sprintf("/small-%09d", n/2)
	var body net.Buffers
	f.rows(n, func(key string, size int) {
		if k.method == http.MethodPost {
			body = append(append(body, []byte(`{"key":"`+key+`","value":"`)), f.value(n, size)...)
			path, body = "", append(body, []byte("\"}\n"))
		} else {
			path, body = "/"+key, f.value(n, size)
		}
	})
	begun := time.Now()
	status, text := f.exchange(k.method, "https://"+f.c.Nodes[rand.IntN(len(f.c.Nodes))].Listen+"/v1/tables/"+f.table(n)+"/rows"+path, body)
	if strings.HasSuffix(text, "http: idle connection timeout") {
		return // the client's own timer closed the connection that it had just taken
	}
	r := floodResult{n, status, time.Since(begun)}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.results = append(f.results, r)
	if key := fmt.Sprint(k.name, status); r.failed() && f.examples[key] == "" {
		f.examples[key] = fmt.Sprintf("%s, %s after %v: %d %s", begun.Format(time.TimeOnly), k.name, r.took, status, text)
	}
}

func (f *flood) exchange(method, url string, body net.Buffers) (status int, text string) {
	req, err := floodRequest(method, url, body)
	if err != nil {
		return 0, err.Error()
	}
	res, err := f.client.Do(req)
	if err != nil {
		return 0, err.Error()
	}
	defer func() { _ = res.Body.Close() }()
	answer, err := io.ReadAll(res.Body)
	switch {
	case err != nil:
		return 0, err.Error()
	case res.StatusCode == http.StatusTooManyRequests && res.Header.Get("Retry-After") == "":
		return 0, "429 without Retry-After"
	case method == http.MethodGet && bytes.Contains(answer, []byte(api.CodeRowNotFound)):
		return http.StatusOK, ""
	}
	return res.StatusCode, string(answer)
}

func floodRequest(method, url string, body net.Buffers) (*http.Request, error) {
	if method != http.MethodPost {
		return http.NewRequest(method, url, bytes.NewReader(slices.Concat(body...)))
	}
	req, err := http.NewRequest(method, url, new(slices.Clone(body)))
	if err != nil {
		return nil, err
	}
	for _, piece := range body {
		req.ContentLength += int64(len(piece))
	}
	// As for a bytes.Reader: net/http takes another connection if it could write nothing.
	req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(new(slices.Clone(body))), nil }
	return req, nil
}

func (r floodResult) done() bool    { return r.status/100 == 2 }
func (r floodResult) refused() bool { return r.status == http.StatusTooManyRequests }
func (r floodResult) failed() bool  { return !r.done() && !r.refused() }

// closedLoop runs clients with one request at a time, and returns their results.
func (f *flood) closedLoop(clients int, length time.Duration) []floodResult {
	first, begun := len(f.results), time.Now()
	var g sync.WaitGroup
	for range clients {
		g.Go(func() {
			for time.Since(begun) < length {
				f.send(int(f.next.Add(1)))
			}
		})
	}
	g.Wait()
	return f.results[first:]
}

// openLoop sends requests of at most maxBytes at a fixed rate, and returns their results. While floodInFlight are
// unanswered it skips requests.
func (f *flood) openLoop(ctx context.Context, rate float64, maxBytes int, length time.Duration) []floodResult {
	first, begun := len(f.results), time.Now()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	due, ended := make(chan int), make(chan struct{})
	var g sync.WaitGroup
	for i := range floodInFlight {
		g.Go(func() {
			select {
			case <-time.After(floodRamp * time.Duration(i) / floodInFlight):
			case <-ended:
			}
			for n := range due {
				f.send(n)
			}
		})
	}
	for sent := 0.0; time.Since(begun) < length && ctx.Err() == nil; {
		if sent >= rate*time.Since(begun).Seconds() {
			<-tick.C
		} else if n := int(f.next.Add(1)); f.kind(n).size() <= maxBytes {
			due <- n
			sent = max(sent+1, rate*(time.Since(begun).Seconds()-0.2))
		}
	}
	close(due)
	close(ended)
	g.Wait()
	return f.results[first:]
}

func (k floodKind) size() int {
	if k.method == http.MethodPost {
		return floodBatchRows * k.bytes
	}
	return k.bytes
}

// floodSummary counts results, and has the latencies of the successful ones.
type floodSummary struct {
	done, refused, failed int
	p50, p99, longest     time.Duration
}

// summary covers the results of one kind, or of all if kind is "".
func (f *flood) summary(results []floodResult, kind string) (s floodSummary) {
	var took []time.Duration
	for _, r := range results {
		switch {
		case kind != "" && f.kind(r.n).name != kind:
		case r.done():
			took = append(took, r.took.Round(100*time.Microsecond))
		case r.refused():
			s.refused++
		default:
			s.failed++
		}
	}
	s.done = len(took)
	if s.done > 0 {
		slices.Sort(took)
		s.p50, s.p99, s.longest = took[s.done/2], took[s.done*99/100], took[s.done-1]
	}
	return s
}

func (s floodSummary) String() string {
	return fmt.Sprintf("%d done (p50 %v, p99 %v, longest %v), %d refused with 429, %d failed", s.done, s.p50, s.p99, s.longest, s.refused, s.failed)
}

// verify checks that each row of a table holds its last acknowledged write or a later one, and never a refused one. It
// returns the number of rows.
func (f *flood) verify(t *testing.T, table string, rows func(func(api.Row, error) bool)) (count int) {
	t.Helper()
	acked, refused := map[string]int{}, map[int]bool{}
	for _, r := range f.results {
		switch {
		case f.table(r.n) != table:
		case r.done():
			f.rows(r.n, func(key string, _ int) { acked[key] = max(acked[key], r.n) })
		case r.refused():
			refused[r.n] = true
		}
	}
	for row, err := range rows {
		if err != nil {
			t.Fatal(err)
		}
		n, _ := strconv.Atoi(string(row.Value[:floodDigits]))
		if n < acked[row.Key] || refused[n] || !bytes.Equal(row.Value, slices.Concat(f.value(n, len(row.Value))...)) {
			t.Fatalf("table %s, row %s: holds write %d (refused: %t), and write %d was acknowledged", table, row.Key, n, refused[n], acked[row.Key])
		}
		delete(acked, row.Key)
		count++
	}
	if len(acked) > 0 {
		t.Errorf("table %s: %d acknowledged rows are missing", table, len(acked))
	}
	return count
}
