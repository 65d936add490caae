package rig

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidal/node/api"
)

// The usual load of a fleet.
const (
	FleetTables  = 6
	FleetWriters = 8   // on each table
	FleetPace    = 250 // writes a second on each table
)

// Target is a node as clients see it.
type Target struct {
	Name string
	Base string      // https://host:port
	TLS  *tls.Config // nil: plain
}

// Transport returns a transport that reuses connections and does not alter responses.
func Transport(conf *tls.Config) *http.Transport {
	return &http.Transport{
		TLSClientConfig:       conf.Clone(),
		DialContext:           (&net.Dialer{Timeout: 10 * time.Second}).DialContext, // includes the wait for a busy processor
		MaxIdleConnsPerHost:   256,
		DisableCompression:    true,
		ResponseHeaderTimeout: 15 * time.Second, // well over the 8 s that a node may take
	}
}

// Outcome is the result of a write, as its writer saw it.
type Outcome uint8

// The outcomes.
const (
	Unsent  Outcome = iota // never sent; its key must not exist
	Acked                  // 2xx
	Refused                // answered, or not delivered: nothing was applied
	Unknown                // applied or not
	Doubled                // the node found the row already present: it was applied twice
)

// Write is one row sent once.
type Write struct {
	Table   string
	Key     string
	Node    string // the node that it was sent to
	At      time.Duration
	Took    time.Duration
	Outcome Outcome
	etag    string // set if acknowledged
	Why     string // the failure, if not acknowledged
}

// RowValue is the value of a row: it names its row and carries a checksum.
func RowValue(table, key string) []byte {
	s := fmt.Sprintf("%s/%s %s", table, key, strings.Repeat("~", 64))
	return fmt.Appendf(nil, "%s %08x", s, crc32.ChecksumIEEE([]byte(s)))
}

// Fleet is a set of writers that behave like clients behind a load balancer. Each write has its own row
// and goes once to the next node in rotation. A node is in rotation while its /health answers 200.
type Fleet struct {
	Targets []Target
	Rows    []*http.Transport
	up      []atomic.Bool
	Began   time.Time
	Stopped chan struct{}
	Wg      sync.WaitGroup
	Writers []*Writer
	acked   atomic.Int64 // writes so far
}

// FleetOptions pace a fleet.
type FleetOptions struct {
	Tables   []string
	PerTable int     // writers on each table
	Rate     float64 // writes per second on each table, as long as answers come in time
	Absent   int     // the last targets, which start later
}

// Writer is one client. Its writes must not be read until the fleet has stopped.
type Writer struct {
	Fleet  *Fleet
	ID     int
	Table  string
	turn   int // position in the rotation
	First  time.Duration
	Every  time.Duration
	Writes []Write
}

// HealthEvery is the interval of the load balancer's probes.
const HealthEvery = 200 * time.Millisecond

// Launch starts a fleet once every target is in rotation.
func Launch(t *testing.T, targets []Target, o FleetOptions) *Fleet {
	t.Helper()
	f := &Fleet{Targets: targets, up: make([]atomic.Bool, len(targets)), Stopped: make(chan struct{})}
	for i, tg := range targets {
		f.Rows = append(f.Rows, Transport(tg.TLS))
		f.Wg.Go(func() { f.watch(i) })
	}
	t.Cleanup(f.Stop)
	for i := range len(targets) - o.Absent {
		Eventually(t, Patience, func() error { return f.InRotation(i) })
	}
	f.Began = time.Now()
	every := time.Duration(float64(o.PerTable) / o.Rate * float64(time.Second))
	n := o.PerTable * len(o.Tables)
	for i := range n {
		w := &Writer{Fleet: f, ID: i, Table: o.Tables[i%len(o.Tables)], turn: i, Every: every}
		w.First = every * time.Duration(i) / time.Duration(n) // spread over one period
		f.Writers = append(f.Writers, w)
	}
	for _, w := range f.Writers {
		f.Wg.Go(w.run)
	}
	return f
}

// Stop waits for pending writes and stops the writers. It is idempotent.
func (f *Fleet) Stop() {
	select {
	case <-f.Stopped:
		return
	default:
	}
	close(f.Stopped)
	f.Wg.Wait()
	for _, tr := range f.Rows {
		tr.CloseIdleConnections()
	}
}

// Writes returns all writes sent. Call it after Stop.
func (f *Fleet) Writes() []Write {
	var all []Write
	for _, w := range f.Writers {
		all = append(all, w.Writes...)
	}
	return all
}

// Unsent returns rows that must not exist: each writer's next row, and its first row in another table.
// Call it after Stop.
func (f *Fleet) Unsent(tables []string) []Write {
	var all []Write
	for i, w := range f.Writers {
		for k := range 5 {
			all = append(all, Write{Table: w.Table, Key: w.Key(len(w.Writes) + k)})
		}
		if other := tables[(i+1)%len(tables)]; other != w.Table {
			all = append(all, Write{Table: other, Key: w.Key(0)})
		}
	}
	return all
}

// AwaitAcked waits until n more writes are acknowledged, however slow the machine is.
func (f *Fleet) AwaitAcked(t *testing.T, n int64) {
	t.Helper()
	want := f.acked.Load() + n
	Eventually(t, time.Minute, func() error {
		if missing := want - f.acked.Load(); missing > 0 {
			return fmt.Errorf("%d of %d writes are not acknowledged", missing, n)
		}
		return nil
	})
}

// InRotation returns an error unless node i is in rotation.
func (f *Fleet) InRotation(i int) error {
	if !f.up[i].Load() {
		return fmt.Errorf("%s is not in rotation", f.Targets[i].Name)
	}
	return nil
}

// OutOfRotation returns an error if node i is in rotation.
func (f *Fleet) OutOfRotation(i int) error {
	if f.up[i].Load() {
		return fmt.Errorf("%s is still in rotation", f.Targets[i].Name)
	}
	return nil
}

// watch polls a node's health and updates the rotation.
func (f *Fleet) watch(i int) {
	tr := Transport(f.Targets[i].TLS)
	defer tr.CloseIdleConnections()
	client := &http.Client{Transport: tr, Timeout: 5 * time.Second}
	tick := time.NewTicker(HealthEvery)
	defer tick.Stop()
	for {
		res, err := client.Get(f.Targets[i].Base + "/health")
		if err == nil {
			_, _ = io.Copy(io.Discard, res.Body)
			_ = res.Body.Close()
		}
		f.up[i].Store(err == nil && res.StatusCode == http.StatusOK)
		select {
		case <-tick.C:
		case <-f.Stopped:
			return
		}
	}
}

// next is the node for the next write; false while none is in rotation.
func (w *Writer) next() (int, bool) {
	for range w.Fleet.Targets {
		w.turn++
		if i := w.turn % len(w.Fleet.Targets); w.Fleet.up[i].Load() {
			return i, true
		}
	}
	return 0, false
}

// Key returns the key of one of the writer's rows.
func (w *Writer) Key(seq int) string { return fmt.Sprintf("w%03d-%07d", w.ID, seq) }

func (w *Writer) run() {
	timer := time.NewTimer(0)
	defer timer.Stop()
	due := w.Fleet.Began.Add(w.First)
	for { // a writer that is late sends at once
		timer.Reset(time.Until(due))
		select {
		case <-timer.C:
		case <-w.Fleet.Stopped:
			return
		}
		due = due.Add(w.Every)
		r := Write{Table: w.Table, Key: w.Key(len(w.Writes)), At: time.Since(w.Fleet.Began)}
		i, ok := w.next()
		if ok {
			r.Node = w.Fleet.Targets[i].Name
			w.Send(i, &r)
		} else {
			r.Outcome, r.Why = Refused, "no node is in rotation"
			due = time.Now().Add(HealthEvery)
		}
		r.Took = time.Since(w.Fleet.Began) - r.At
		w.Writes = append(w.Writes, r)
	}
}

// OneShot is a body that net/http cannot send a second time.
type OneShot struct{ io.Reader }

// Close does nothing.
func (OneShot) Close() error { return nil }

// Send writes the row on condition that it is absent, which exposes a write that is applied twice.
func (w *Writer) Send(i int, r *Write) {
	defer func() {
		if r.Outcome == Acked {
			w.Fleet.acked.Add(1)
		}
	}()
	value := RowValue(r.Table, r.Key)
	u, err := url.Parse(w.Fleet.Targets[i].Base + "/v1/tables/" + r.Table + "/rows/" + r.Key)
	if err != nil {
		r.Outcome, r.Why = Refused, err.Error()
		return
	}
	res, err := w.Fleet.Rows[i].RoundTrip(&http.Request{
		Method: http.MethodPut, URL: u, Host: u.Host, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1,
		Header: http.Header{"If-None-Match": {"*"}},
		Body:   OneShot{bytes.NewReader(value)}, ContentLength: int64(len(value)),
	})
	if err != nil {
		r.Outcome, r.Why = TransportOutcome(err), "no answer: "+PlainText(err.Error())
		return
	}
	body, err := io.ReadAll(res.Body)
	_ = res.Body.Close()
	switch {
	case err != nil:
		r.Outcome, r.Why = Unknown, fmt.Sprintf("%d, then %s", res.StatusCode, PlainText(err.Error()))
	case res.StatusCode/100 == 2:
		r.Outcome, r.etag = Acked, res.Header.Get("ETag")
	default:
		r.Outcome, r.Why = StatusOutcome(res.StatusCode), PlainProblem(res, body)
	}
}

// StatusOutcome maps an HTTP status to the outcome that the API guarantees.
func StatusOutcome(status int) Outcome {
	switch {
	case status == http.StatusPreconditionFailed:
		return Doubled
	case status == http.StatusBadGateway, status == http.StatusInternalServerError, status < 400:
		return Unknown
	}
	return Refused
}

// TransportOutcome classifies a network error. It is a refusal only if the request cannot have been delivered.
func TransportOutcome(err error) Outcome {
	var op *net.OpError
	if errors.As(err, &op) && op.Op == "dial" {
		return Refused
	}
	return Unknown
}

// PlainProblem describes a refusal without its variable parts, for grouping.
func PlainProblem(res *http.Response, body []byte) string {
	var p api.Problem
	if json.Unmarshal(body, &p) != nil || p.Code == "" {
		return fmt.Sprintf("%d %s", res.StatusCode, PlainText(string(bytes.TrimSpace(body))))
	}
	route := ""
	if h := res.Header.Get(api.HeaderRouteError); h != "" && h != string(p.Code) {
		route = " (" + api.HeaderRouteError + ": " + h + ")"
	}
	return fmt.Sprintf("%d %s%s: %s", res.StatusCode, p.Code, route, PlainText(p.Detail))
}

var number = regexp.MustCompile(`[0-9]+(\.[0-9]+)?`)

// PlainText removes the variable parts of an error text, for grouping.
func PlainText(s string) string {
	s = number.ReplaceAllString(s, "#")
	if len(s) > 200 {
		s = s[:200] + "…"
	}
	return s
}
