package faults_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/sleep"
)

// Parameters of the applications.
const (
	appClient   = "app"
	appTable    = "etcd"
	appProbe    = "probe" // a row outside the histories
	appCallers  = 3       // of each application; each shares its row with one caller of every other
	appLeases   = 3       // of each application, whose renewals are spread evenly
	appTTL      = 5 * time.Second
	appThink    = 200 * time.Millisecond                // at most, between an answer and the next call
	appPatience = client.DefaultTimeout + 5*time.Second // for an application to work again
)

// application is a program that reads, writes, watches and keeps leases through one of tidal's clients.
type application struct {
	name    string
	library library
	mu      struct {
		sync.Mutex
		acts       []act
		served     [appCallers]time.Time // start of each caller's last answered call
		renewed    [appLeases]time.Time
		renewalGap time.Duration // the longest between two renewals of a lease
		changes    []rowChange
		changed    time.Time
		changeGap  time.Duration // the longest between two events
		watchEnd   error
		failures   []string // of calls
		losses     []string // of leases
	}
}

func (a *application) locked(f func()) {
	a.mu.Lock()
	defer a.mu.Unlock()
	f()
}

// applications run together on the rows under one prefix.
type applications struct {
	k       *nemesis
	all     []*application
	prefix  string
	after   api.Version // of the table before their first write
	began   time.Time
	stop    func() // waits for the calls in progress, and ends the leases
	unwatch func()
	calling sync.RWMutex // each call holds it for reading, so its writer makes the applications idle
}

// startApplications returns once all applications work. Those that can be steered begin at the founder first.
func (k *nemesis) startApplications(t *testing.T, e *entrances, first int) *applications {
	t.Helper()
	unpin := e.balancer.Pin(first)
	defer unpin()
	if e.haproxy != nil {
		unpinHAProxy := e.haproxy.Pin(first)
		defer unpinHAProxy()
	}
	after, err := k.ClientOf(t, k.Founders()...).CurrentVersion(t.Context(), appTable)
	if err != nil {
		t.Fatal(err)
	}
	s := &applications{k: k, prefix: fmt.Sprintf("app%d-", after.Index), after: after, began: time.Now()}
	s.all = k.newApplications(t, e, first, after.Table)
	var workers, watchers sync.WaitGroup
	working, stop := context.WithCancel(t.Context())
	watching, unwatch := context.WithCancel(t.Context())
	s.stop = func() {
		stop()
		workers.Wait()
	}
	s.unwatch = func() {
		unwatch()
		watchers.Wait()
	}
	t.Cleanup(s.stop)
	t.Cleanup(s.unwatch)
	for i, a := range s.all {
		watchers.Go(func() { s.watch(watching, a) })
		for caller := range appCallers {
			workers.Go(func() { s.call(working, a, i*appCallers+caller) })
		}
		for lease := range appLeases {
			workers.Go(func() { s.keepLease(working, a, lease) })
		}
	}
	if err = s.awaitWork(s.began); err != nil {
		t.Fatalf("before any fault: %v", err)
	}
	return s
}

// now is the time of the applications' clock, for messages.
func (s *applications) now() time.Duration { return time.Since(s.began).Round(time.Millisecond) }

// call is one caller. It deletes nothing, since only a put can be recognised in the table's history.
func (s *applications) call(ctx context.Context, a *application, id int) {
	caller := id % appCallers
	var last told
	for n := 0; sleep.For(ctx, rand.N(appThink)); n++ {
		op := act{client: id, key: fmt.Sprint(s.prefix, caller), asked: choose(last, fmt.Sprintf("%s %d.%d", a.name, caller, n))}
		if op.asked.kind == actDelete {
			continue
		}
		var err error
		s.calling.RLock()
		op.began = time.Since(s.began)
		op.told, err = a.library.call(context.WithoutCancel(ctx), op.key, op.asked)
		op.ended = time.Since(s.began)
		s.calling.RUnlock()
		last = op.told
		a.locked(func() {
			if err == nil {
				a.mu.served[caller] = s.began.Add(op.began)
			} else {
				op.why = err.Error()
				failure := fmt.Sprintf("%v to %v: %v: %v", op.began.Round(time.Millisecond), s.now(), op.asked, err)
				a.mu.failures = append(a.mu.failures, failure)
			}
			a.mu.acts = append(a.mu.acts, op)
		})
	}
}

// watch is one watch, which the application never starts again.
func (s *applications) watch(ctx context.Context, a *application) {
	err := a.library.watch(ctx, s.prefix, s.after.Index, func(c rowChange) {
		a.locked(func() {
			if len(a.mu.changes) > 0 {
				a.mu.changeGap = max(a.mu.changeGap, time.Since(a.mu.changed))
			}
			a.mu.changed = time.Now()
			a.mu.changes = append(a.mu.changes, c)
		})
	})
	if ctx.Err() == nil {
		a.locked(func() { a.mu.watchEnd = fmt.Errorf("the watch ended at %v: %w", s.now(), err) })
	}
}

// keepLease keeps a lease, and takes another whenever it is lost.
func (s *applications) keepLease(ctx context.Context, a *application, lease int) {
	offset := appTTL / 3 / appLeases * time.Duration(lease)
	for pause := offset; sleep.For(ctx, pause); pause = offset + stepRetry {
		granted := false
		err := a.library.lease(ctx, func() {
			a.locked(func() {
				if granted {
					a.mu.renewalGap = max(a.mu.renewalGap, time.Since(a.mu.renewed[lease]))
				}
				a.mu.renewed[lease] = time.Now()
			})
			granted = true
		})
		if ctx.Err() != nil {
			return
		}
		a.locked(func() {
			if granted {
				last := a.mu.renewed[lease].Sub(s.began).Round(time.Millisecond)
				a.mu.losses = append(a.mu.losses, fmt.Sprintf("last renewed at %v: %v", last, err))
			} else {
				a.mu.failures = append(a.mu.failures, fmt.Sprintf("%v: grant: %v", s.now(), err))
			}
		})
	}
}

// await waits until a check of each application passes. The check runs under the application's lock.
func (s *applications) await(check func(*application) error) error {
	return rig.Poll(appPatience, func() (all error) {
		for _, a := range s.all {
			a.locked(func() {
				if err := check(a); err != nil {
					all = errors.Join(all, fmt.Errorf("%s: %w", a.name, err))
				}
			})
		}
		return all
	})
}

// awaitWork waits until every caller, lease and watch has been served since a time.
func (s *applications) awaitWork(since time.Time) error {
	return s.await(func(a *application) error {
		switch {
		case slices.ContainsFunc(a.mu.served[:], since.After):
			return fmt.Errorf("its calls get no answer; the last failure: %q", lastOf(a.mu.failures))
		case slices.ContainsFunc(a.mu.renewed[:], since.After):
			return fmt.Errorf("it keeps no lease; the last failure: %q", lastOf(a.mu.failures))
		case a.mu.watchEnd == nil && since.After(a.mu.changed): // finish reports a watch that has ended
			return errors.New("its watch is silent")
		}
		return nil
	})
}

func lastOf[T any](list []T) (last T) {
	if len(list) == 0 {
		return last
	}
	return list[len(list)-1]
}

// finish stops the applications, and checks what must hold after any faults. The cluster must be healthy.
func (s *applications) finish(t *testing.T) {
	t.Helper()
	if err := s.awaitWork(time.Now()); err != nil {
		t.Errorf("after the faults: %v", err)
	}
	s.stop()
	applied, err := s.applied(t)
	if err != nil {
		t.Errorf("read the table's history: %v", err)
		return
	}
	_ = s.await(func(a *application) error { // compareWatch reports a watch that stays behind
		if a.mu.watchEnd == nil && lastOf(a.mu.changes).revision < lastOf(applied).revision {
			return errors.New("its watch is behind")
		}
		return nil
	})
	s.unwatch()
	revisions := map[string][]uint64{}
	for _, c := range applied {
		revisions[c.value] = append(revisions[c.value], c.revision)
	}
	rows := map[string][]act{}
	for _, a := range s.all {
		t.Log(a.report())
		if err = a.compareWatch(applied); err != nil {
			t.Errorf("%s: %v", a.name, err)
		}
		rig.ShowList(t, a.name+": writes that were not applied as answered", a.compareWrites(revisions))
		a.addHistory(rows, revisions)
	}
	rig.ShowList(t, "the applications' rows are not as of a single copy", s.k.judge(t, rows))
}

// applied writes a last row, and returns all changes up to it, as a new client of the members reads them.
func (s *applications) applied(t *testing.T) (changes []rowChange, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), rig.Patience)
	defer cancel()
	cl := s.k.ClientOf(t, s.k.RunningNodes()...)
	end, err := cl.Put(ctx, appTable, s.prefix+"end", []byte("end"), client.WriteOptions{})
	if err != nil {
		return nil, err
	}
	err = goLibrary{cl, end.Table}.watch(ctx, s.prefix, s.after.Index, func(c rowChange) {
		changes = append(changes, c)
		if c.revision == end.Index {
			cancel()
		}
	})
	if lastOf(changes).revision < end.Index {
		return nil, err
	}
	return changes, nil
}

// compareWatch demands that the watch has delivered the applied changes, each once and in order.
func (a *application) compareWatch(applied []rowChange) error {
	for i, want := range applied {
		if i == len(a.mu.changes) {
			return errors.Join(fmt.Errorf("the watch delivered only %d of %d changes", i, len(applied)), a.mu.watchEnd)
		}
		if got := a.mu.changes[i]; got != want {
			return fmt.Errorf("event %d of the watch is %v, want %v", i, got, want)
		}
	}
	return a.mu.watchEnd
}

// compareWrites holds each put against the revisions at which its value was applied.
func (a *application) compareWrites(revisions map[string][]uint64) (wrong []string) {
	for _, op := range a.mu.acts {
		at := revisions[op.asked.value]
		var right bool
		switch {
		case op.asked.kind != actPut:
			continue
		case !op.told.known:
			right = len(at) <= 1
		case op.told.failed:
			right = len(at) == 0
		default:
			right = slices.Equal(at, []uint64{op.told.at})
		}
		if !right {
			wrong = append(wrong, fmt.Sprintf("%v: %v: answered %v, and applied at %x", op.began.Round(time.Millisecond), op.asked, op.told, at))
		}
	}
	return wrong
}

// addHistory adds the calls to the histories of their rows. The table's history decides the puts of unknown outcome.
func (a *application) addHistory(rows map[string][]act, revisions map[string][]uint64) {
	for _, op := range a.mu.acts {
		if at := revisions[op.asked.value]; !op.told.known && len(at) > 0 {
			op.told = told{known: true, at: at[0]}
			op.ended = math.MaxInt64
		}
		if op.told.known {
			rows[op.key] = append(rows[op.key], op)
		}
	}
}

func (a *application) report() string {
	var slowest time.Duration
	for _, op := range a.mu.acts {
		slowest = max(slowest, op.ended-op.began)
	}
	return fmt.Sprintf("%-19s %d calls, %d failed, %d leases lost; slowest call %.1f s, between renewals %.1f s, between events %.1f s",
		a.name, len(a.mu.acts), len(a.mu.failures), len(a.mu.losses), slowest.Seconds(), a.mu.renewalGap.Seconds(), a.mu.changeGap.Seconds())
}

// demandNoFailure fails the test if a call has failed or a lease was lost. It follows finish.
func (s *applications) demandNoFailure(t *testing.T) {
	t.Helper()
	for _, a := range s.all {
		rig.ShowList(t, a.name+": failed calls", a.mu.failures)
		rig.ShowList(t, a.name+": lost leases", a.mu.losses)
	}
}
