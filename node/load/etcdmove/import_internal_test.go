package etcdmove

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/sleep"
)

const (
	patience = 30 * time.Second
	keys     = 2*firstPage + 1
)

// site is an etcd with some keys, an empty table and an operator.
type site struct {
	t      *testing.T
	etcd   *fakeEtcd
	table  *fakeTable
	tidal  *client.Client
	before func() // runs before the writers stop
}

func (s *site) Notef(format string, args ...any) { s.t.Logf(format, args...) }

func (s *site) StartProgress() phrase.Progress                                             { return s }
func (*site) Show(string, int64)                                                           {}
func (*site) End() time.Duration                                                           { return 0 }
func (*site) WarnOfRefusals(context.Context, *client.Client, func(api.ClientTraffic) bool) {}

func withSite(t *testing.T, test func(*site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{t: t, etcd: &fakeEtcd{cluster: 1}, table: &fakeTable{rows: map[string]api.Change{}}, before: func() {}}
		s.tidal = s.table.serve(t)
		for i := range keys {
			s.etcd.put(fmt.Sprint("k", i), "first")
		}
		test(s)
	})
}

// AwaitWriters takes a second, so that the import follows what before has done.
func (s *site) AwaitWriters(ctx context.Context, _ string) error {
	s.before()
	sleep.For(ctx, time.Second)
	return ctx.Err()
}

func (s *site) run(ctx context.Context) error {
	_, err := New(s, &Etcd{name: "the fake", conn: s.etcd, patience: patience}, s.tidal, "copy").Import(ctx, "")
	return err
}

func (s *site) expectCopy() {
	s.t.Helper()
	if err := s.run(s.t.Context()); err != nil {
		s.t.Fatal(err)
	}
	want := map[string]api.Change{}
	for key, kv := range s.etcd.keysAt(s.etcd.revision()) {
		want[key] = *rowOf(kv)
	}
	if diff := cmp.Diff(want, s.table.rows); diff != "" || s.table.closed || s.table.revision != s.etcd.revision()+1 {
		s.t.Errorf("closed: %t; at revision %d of %d; -etcd +table:\n%s", s.table.closed, s.table.revision, s.etcd.revision(), diff)
	}
}

func (s *site) expectFailure(code fault.Code, says string) {
	s.t.Helper()
	err := s.run(s.t.Context())
	if fault.CodeOf(err) != code || !strings.Contains(err.Error(), says) || !s.table.closed {
		s.t.Errorf("exit code %d, want %d and %q: %v; closed: %t", fault.CodeOf(err), code, says, err, s.table.closed)
	}
}

func TestImportThatIsInterruptedAtAnyCallContinuesWithoutCopyingAgain(t *testing.T) {
	for call, interrupted := int64(1), true; interrupted && !t.Failed(); call++ {
		withSite(t, func(s *site) {
			ctx, cancel := context.WithCancel(s.t.Context())
			defer cancel()
			var calls atomic.Int64
			count := func() {
				if calls.Add(1) == call {
					cancel()
				}
			}
			s.etcd.onCall, s.table.onCall = count, count
			s.before = func() { s.etcd.put("k1", "second") }
			err := s.run(ctx)
			interrupted = ctx.Err() != nil
			if err != nil && !interrupted {
				s.t.Fatal(err)
			}
			synctest.Wait()
			s.before = func() {}
			if s.table.closed {
				s.etcd.put("k2", "")
			}
			s.expectCopy()
			if s.table.loaded > keys+2 {
				s.t.Errorf("interrupted at call %d, the imports have loaded %d lines", call, s.table.loaded)
			}
		})
	}
}

func TestImportOutlastsACompactionAtAnyCall(t *testing.T) {
	for call, reached := 1, true; reached && !t.Failed(); call++ {
		withSite(t, func(s *site) {
			calls := 0
			s.etcd.onCall = func() {
				calls++
				if calls == call {
					s.etcd.putLocked("k1", "second")
					s.etcd.compacted = s.etcd.revision()
				}
			}
			s.before = func() {}
			err := s.run(s.t.Context())
			reached = calls >= call
			if err != nil && !strings.Contains(err.Error(), "after the switch") {
				s.t.Errorf("with a compaction at call %d: %v", call, err)
			}
		})
	}
}

func TestImportOpensATableBeyondTheWatchesOfItsOwnPast(t *testing.T) {
	for _, ahead := range []int64{0, 50} {
		withSite(t, func(s *site) {
			own := s.etcd.revision() + ahead
			s.table.revision, s.before = own, func() {}
			if err := s.run(s.t.Context()); err != nil || s.table.revision != own+2 {
				s.t.Errorf("a table at revision %d opens at %d: %v", own, s.table.revision, err)
			}
		})
	}
}

func TestImportOutlastsAShortOutageOfEtcd(t *testing.T) {
	withSite(t, func(s *site) {
		s.before = func() {
			s.etcd.put("k1", "second")
			s.etcd.change(func() { s.etcd.downUntil = time.Now().Add(patience - time.Second) })
		}
		s.expectCopy()
	})
}

func TestTableStaysClosedIfEtcdFailsDuringTheImport(t *testing.T) {
	for says, tt := range map[string]struct {
		fault func(*fakeEtcd)
		code  fault.Code
	}{
		"connection refused":      {func(e *fakeEtcd) { e.downUntil = time.Now().Add(2 * patience) }, fault.Unreachable},
		"went back from revision": {func(e *fakeEtcd) { e.events = e.events[:5] }, fault.Refused},
		"answers as two clusters": {func(e *fakeEtcd) { e.cluster++ }, fault.Refused},
	} {
		withSite(t, func(s *site) {
			s.before = func() { s.etcd.change(func() { tt.fault(s.etcd) }) }
			s.expectFailure(tt.code, says)
		})
	}
}

func TestTableStaysClosedIfAWriterGoesOnWithinTheQuietTime(t *testing.T) {
	withSite(t, func(s *site) {
		s.before = func() {
			time.AfterFunc(time.Second+quietTime-time.Millisecond, func() { s.etcd.put("late", "value") })
		}
		s.expectFailure(fault.Refused, `wrote "late" after the switch`)
	})
}

func TestImportBeginsWithSmallBatchesAndGrowsThem(t *testing.T) {
	withSite(t, func(s *site) {
		for i := range 1000 {
			s.etcd.put(fmt.Sprint("large", i), strings.Repeat("v", 1000))
		}
		s.expectCopy()

		sizes := s.table.loadSizes
		if sizes[0] > 64<<10 || slices.Max(sizes) < 256<<10 {
			s.t.Errorf("the batches have %v bytes", sizes)
		}
	})
}

func (*site) SetTotal(string, int64) {}
