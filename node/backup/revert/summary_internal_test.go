package revert

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

func TestRevertOutputCountsChangedRowsAsSkipped(t *testing.T) {
	t.Parallel()
	all := []SummaryRow{{Key: "a", Action: "put"}, {Key: "b", Action: "put"}, {KeyBase64: []byte("\xff"), Action: "delete"}}
	out := Summary{Puts: 2, Deletes: 1, Differences: slices.Clone(all)}
	out.Record(&Result{Rows: 1, Changed: []string{"b", "\xff"}})
	if out.Puts != 1 || out.Deletes != 0 || out.Skipped != 2 {
		t.Errorf("the counts are wrong: %+v", out)
	}
	if !reflect.DeepEqual(out.Changed, all[1:]) || !strings.HasPrefix(out.Differences[1].Action, "skip: ") {
		t.Errorf("the rows are wrong: %+v", out)
	}
}
