//go:build unix

package revert_test

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"reflect"
	"strings"
	"testing"

	"tidal/node/api"
	"tidal/node/backup/revert"
	"tidal/node/client"
)

func TestRevertWritesTheFormerValues(t *testing.T) {
	withTable(t, func(f *fixture) {
		for _, key := range []string{"changed", "deleted", "rewritten", "untouched"} {
			f.put(key, "old", 0)
		}
		earlier := f.version()
		f.put("added", "new", 0)
		f.put("changed", "new", 0)
		f.remove("deleted")
		f.put("rewritten", "old", 0)

		r := f.revertTo(earlier)
		f.expectDifferences(r, "added", "changed", "deleted")
		done := f.write(r)
		f.expectRows("changed=old", "deleted=old", "rewritten=old", "untouched=old")
		want := revert.Result{Rows: 3, Revisions: 1, Version: f.version()}
		if !reflect.DeepEqual(done, want) {
			f.Errorf("the result is %+v, want %+v", done, want)
		}
	})
}

func TestRevertOfAPrefixLeavesOtherKeysAlone(t *testing.T) {
	withTable(t, func(f *fixture) {
		f.put("b/1", "old", 0)
		earlier := f.version()
		for _, key := range []string{"a", "b/1", "b/2", "c"} {
			f.put(key, "new", 0)
		}
		r := f.revertTo(earlier)
		r.Prefix = "b/"
		f.write(r)
		f.expectRows("a=new", "b/1=old", "c=new")
	})
}

// The scan for one key begins at that key, so it finds the next one in a version that lacks it.
func TestRevertOfAnAbsentKeyLeavesTheNextKeyAlone(t *testing.T) {
	for key, want := range map[string][]string{
		"added":   {"added2=new", "deleted2=new", "never2=new"},
		"deleted": {"added=new", "added2=new", "deleted=old", "deleted2=new", "never2=new"},
		"never":   {"added=new", "added2=new", "deleted2=new", "never2=new"},
	} {
		t.Run(key, func(t *testing.T) {
			withTable(t, func(f *fixture) {
				for _, k := range []string{"added2", "deleted", "deleted2", "never2"} {
					f.put(k, "old", 0)
				}
				earlier := f.version()
				f.remove("deleted")
				for _, k := range []string{"added", "added2", "deleted2", "never2"} {
					f.put(k, "new", 0)
				}
				r := f.revertTo(earlier)
				r.Key = key
				f.write(r)
				f.expectRows(want...)
			})
		})
	}
}

func TestFormerLockHolderDoesNotReturn(t *testing.T) {
	withTable(t, func(f *fixture) {
		// Like a mutex of etcd, the former holder keeps its lease when it unlocks.
		lease := f.newLease()
		former := fmt.Sprintf("lock/%x", uint64(lease))
		f.put(former, "former", lease)
		earlier := f.version()
		f.remove(former)
		holder, err := f.cl.Lock(f.Context(), table, "lock", client.LockOptions{Value: []byte("present"), NoWait: true})
		f.check(err)
		defer holder.Unlock(f.Context())

		f.write(f.revertTo(earlier))
		f.expectRows(holder.Held().Key + "=present")
	})
}

func TestRowReturnsOnlyWithItsOwnLiveLease(t *testing.T) {
	withTable(t, func(f *fixture) {
		live := f.newLease()
		ended := f.newLease()
		other := f.newLease()
		f.put("deleted", "old", live)
		f.put("detached", "old", live)
		f.put("expired", "old", ended)
		f.put("taken", "old", live)
		earlier := f.version()
		f.put("added", "new", other)
		f.remove("deleted")
		f.put("detached", "old", 0)
		f.revoke(ended)
		f.put("taken", "new", other)

		r := f.revertTo(earlier)
		f.expectDifferences(r, "added: it has a lease, and ends with it", "deleted", "detached", "expired: its lease has ended", "taken: it has another lease")
		f.write(r)
		f.expectRows("added=new", "deleted=old", "detached=old", "taken=new")
		f.revoke(live)
		f.expectRows("added=new", "taken=new")
	})
}

func TestRowThatChangedMeanwhileIsNotOverwritten(t *testing.T) {
	for key, want := range map[string][]string{
		"added":   {"added=theirs", "changed=new"},
		"changed": {"added=new", "changed=theirs"},
		"deleted": {"added=new", "changed=new", "deleted=theirs"},
	} {
		t.Run(key, func(t *testing.T) {
			withTable(t, func(f *fixture) {
				f.put("changed", "old", 0)
				f.put("deleted", "old", 0)
				earlier := f.version()
				f.put("added", "new", 0)
				f.put("changed", "new", 0)
				f.remove("deleted")
				r := f.revertTo(earlier)

				f.put(key, "theirs", 0)
				if _, err := r.Write(f.Context(), ignoreProgress); !errors.Is(err, revert.ErrChanged) {
					f.Errorf("got %v, want ErrChanged", err)
				}
				f.expectRows(want...)
			})
		})
	}
}

// To skip the row would write something other than what the user has confirmed.
func TestLeaseThatEndsAfterTheComparisonStopsTheRevert(t *testing.T) {
	withTable(t, func(f *fixture) {
		lease := f.newLease()
		f.put("k", "old", lease)
		earlier := f.version()
		f.put("k", "new", 0)
		r := f.revertTo(earlier)
		f.expectDifferences(r, "k")

		f.revoke(lease)
		if _, err := r.Write(f.Context(), ignoreProgress); !errors.Is(err, revert.ErrChanged) {
			f.Errorf("got %v, want ErrChanged", err)
		}
		f.expectRows("k=new")
	})
}

func TestTransactionEndsBeforeItExceedsTheSizeOfABatch(t *testing.T) {
	d := &revert.Difference{Key: "k", Old: &api.Row{Value: []byte(strings.Repeat("v", api.MaxValue))}}
	const fitting = api.MaxBatch/api.MaxValue - 1 // the keys and conditions take space too
	var parts revert.Parts
	for i := range fitting + 2 {
		want := i%fitting == 0
		if begins := parts.Add(d); begins != want {
			t.Errorf("row %d begins a transaction: %t, want %t", i, begins, want)
		}
	}
}

var errLost = errors.New("the connection is lost")

// failingScan is a client that cannot read the rows of one version.
type failingScan struct {
	revert.Client

	at api.Version
}

func (c failingScan) Rows(ctx context.Context, name string, o client.ScanOptions) iter.Seq2[api.Row, error] {
	if o.At != c.at {
		return c.Client.Rows(ctx, name, o)
	}
	return func(yield func(api.Row, error) bool) { yield(api.Row{}, errLost) }
}

// failingLease is a client that cannot read leases.
type failingLease struct{ revert.Client }

func (failingLease) Lease(context.Context, string, api.LeaseID) (api.TableLease, error) {
	return api.TableLease{}, errLost
}

// A failed scan must not pass for an empty table, nor an unreadable lease for one that has ended.
func TestFailedReadStopsTheRevert(t *testing.T) {
	withTable(t, func(f *fixture) {
		f.put("b", "old", f.newLease())
		earlier := f.version()
		f.put("a", "new", 0)
		f.put("b", "new", 0)
		for what, failing := range map[string]revert.Client{
			"the earlier rows": failingScan{f.cl, earlier},
			"the present rows": failingScan{f.cl, f.version()},
			"the lease":        failingLease{f.cl},
		} {
			r := f.revertTo(earlier)
			r.Client = failing
			if _, err := r.Write(f.Context(), ignoreProgress); !errors.Is(err, errLost) {
				f.Errorf("without %s: got %v, want %v", what, err, errLost)
			}
			f.expectRows("a=new", "b=new")
		}
	})
}
