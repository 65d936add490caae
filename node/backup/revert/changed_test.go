//go:build unix

package revert_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/backup/revert"
	"tidal/node/client"
)

// addRows adds the rows k00000 and so on, and returns the revert that deletes them.
func (f *fixture) addRows(count int) *revert.Revert {
	f.Helper()
	earlier := f.version()
	changes := make([]api.Change, count)
	for i := range changes {
		changes[i].Key = fmt.Sprintf("k%05d", i)
	}
	for batch := range slices.Chunk(changes, api.MaxChanges) {
		_, err := f.cl.Batch(f.Context(), table, batch, client.BatchOptions{})
		f.check(err)
	}
	return f.revertTo(earlier)
}

func (f *fixture) expectResult(done revert.Result, rows int64, changed ...string) {
	f.Helper()
	if done.Rows != rows || !slices.Equal(done.Changed, changed) {
		f.Errorf("%d rows are written and %.100q named, want %d and %q", done.Rows, done.Changed, rows, changed)
	}
}

func TestLargeRevertNamesAllChangedRowsBeforeItWrites(t *testing.T) {
	withTable(t, func(f *fixture) {
		r := f.addRows(api.MaxChanges + 2)
		f.put("k10000", "theirs", 0)
		f.remove("k10001")
		f.put("unrelated", "theirs", 0)
		done, err := r.Write(f.Context(), ignoreProgress)
		if !errors.Is(err, revert.ErrChanged) {
			f.Errorf("got %v, want ErrChanged", err)
		}
		f.expectResult(done, 0, "k10000", "k10001")
	})
}

func TestLargeRevertReportsTheTransactionsBeforeAConflict(t *testing.T) {
	withTable(t, func(f *fixture) {
		r := f.addRows(api.MaxChanges + 1)
		done, err := r.Write(f.Context(), func(rows int64) { f.put("k10000", fmt.Sprint("after ", rows), 0) })
		if !errors.Is(err, revert.ErrChanged) {
			f.Errorf("got %v, want ErrChanged", err)
		}
		f.expectResult(done, api.MaxChanges, "k10000")
		f.expectRows("k10000=after 10000")
	})
}

// busyTable is a client that lets another one write just before each transaction.
type busyTable struct {
	revert.Client

	before func(api.Txn)
}

func (c busyTable) Txn(ctx context.Context, name string, t api.Txn, o client.BatchOptions) (api.TxnResult, error) {
	c.before(t)
	return c.Client.Txn(ctx, name, t, o)
}

func TestBusyRowsAreLeftOutOfEachTransaction(t *testing.T) {
	withTable(t, func(f *fixture) {
		r := f.addRows(api.MaxChanges + 2)
		r.SkipChanged = true
		r.Client = busyTable{f.cl, func(api.Txn) {
			f.put("k00007", "theirs", 0)
			f.put("k10001", "theirs", 0)
		}}
		done := f.write(r)
		f.expectResult(done, api.MaxChanges, "k00007", "k10001")
		f.expectRows("k00007=theirs", "k10001=theirs")
	})
}

func TestOnlyARevertThatIsNotAtomicBeginsWithSmallTransactions(t *testing.T) {
	for name, test := range map[string]struct {
		rows         int
		inParts      bool
		wantedAtomic bool
	}{
		"it fits into one transaction": {rows: 5000, wantedAtomic: true},
		"the operator asks for parts":  {rows: 5000, inParts: true},
		"it is too large":              {rows: api.MaxChanges + 1},
	} {
		t.Run(name, func(t *testing.T) {
			withTable(t, func(f *fixture) {
				r := f.addRows(test.rows)
				r.InParts = test.inParts
				var sizes []int
				r.Client = busyTable{f.cl, func(txn api.Txn) { sizes = append(sizes, len(txn.Then)) }}

				f.expectResult(f.write(r), int64(test.rows))

				isAtomic := len(sizes) == 1
				beginsSmall := sizes[0] < 1000
				if isAtomic != test.wantedAtomic || beginsSmall == test.wantedAtomic {
					f.Errorf("the transactions have %v rows", sizes)
				}
			})
		})
	}
}

func TestRevertOvertakesAWriterThatMeetsEveryLargeTransaction(t *testing.T) {
	withTable(t, func(f *fixture) {
		r := f.addRows(200)
		r.SkipChanged = true
		var theirs []string
		r.Client = busyTable{f.cl, func(txn api.Txn) {
			if len(txn.Then) > 20 {
				f.put(txn.Then[0].Key, "theirs", 0)
				theirs = append(theirs, txn.Then[0].Key+"=theirs")
			}
		}}
		if done := f.write(r); done.Rows < 190 {
			f.Errorf("only %d rows are reverted", done.Rows)
		}
		f.expectRows(theirs...)
	})
}

func TestEachKindOfChangeIsLeftOut(t *testing.T) {
	withTable(t, func(f *fixture) {
		lease := f.newLease()
		f.put("leased", "old", lease)
		for _, key := range []string{"created", "deleted", "quiet"} {
			f.put(key, "old", 0)
		}
		earlier := f.version()
		f.remove("created")
		for _, key := range []string{"deleted", "leased", "quiet"} {
			f.put(key, "new", 0)
		}
		r := f.revertTo(earlier)
		r.SkipChanged = true
		f.expectDifferences(r, "created", "deleted", "leased", "quiet")

		f.put("created", "theirs", 0)
		f.remove("deleted")
		f.revoke(lease)
		f.expectResult(f.write(r), 1, "created", "deleted", "leased")
		f.expectRows("created=theirs", "leased=new", "quiet=old")
	})
}
