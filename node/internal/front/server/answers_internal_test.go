package server

import (
	"bytes"
	"encoding/json"
	"reflect"
	"slices"
	"testing"

	"tidal/node/api"
	"tidal/node/internal/sys/answer"
)

func checkText[T any](t *testing.T, write func(*answer.Writer, *T), fields int, values ...T) {
	t.Helper()
	if kind := reflect.TypeFor[T](); kind.NumField() != fields {
		t.Errorf("%s has a field that its writer and this test lack", kind)
	}
	for _, v := range values {
		var got []byte
		out := (*answer.Reservation)(nil).NewWriter(t.Context(), func(part []byte, _ bool) error {
			if len(part) > 1<<20 {
				t.Errorf("a part of %T has %d bytes", v, len(part))
			}
			got = append(got, part...)
			return nil
		})
		write(out, &v)
		want, err := json.Marshal(v)
		if err != nil || out.Flush() != nil || !bytes.Equal(got, want) {
			t.Errorf("%.300s, want %.300s: %v", got, want, err)
		}
	}
}

func TestLargeAnswersAreWrittenInPartsAsJSONMarshalWould(t *testing.T) {
	version := api.Version{Table: 2, Index: 31}
	row := api.HistoryRow{Key: "<a>\x01", Value: []byte{0xff}, Version: version, Lease: 7}
	many := slices.Repeat([]api.HistoryRow{row}, 20_000)
	results := []api.OperationResult{{}, {Deleted: 3}, {Rows: []api.HistoryRow{}}, {Rows: many, More: true}}
	checkText(t, writeOperationResult, 3, results...)
	checkText(t, writeTxnResult, 4,
		api.TxnResult{Version: version, Results: results[:0], Incomplete: true}, api.TxnResult{Succeeded: true, Version: version, Results: results})
	checkText(t, writeLease, 5,
		api.TableLease{ID: 1, TTL: 5}, api.TableLease{ID: 1 << 63, Remaining: 3, Keys: []string{"<", "\n"}, BinaryKeys: [][]byte{{0xff}}})
	checkText(t, writeLockList, 1, api.LockList{Locks: []api.Lock{}}, api.LockList{Locks: []api.Lock{{Name: "a", Holder: row}, {Waiters: 1}}})
}
