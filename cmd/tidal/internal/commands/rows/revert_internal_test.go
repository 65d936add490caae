package rows

import (
	"reflect"
	"slices"
	"strings"
	"testing"

	"tidal/node/backup/revert"
)

func TestRevertOutputCountsChangedRowsAsSkipped(t *testing.T) {
	t.Parallel()
	all := []differenceOut{{Key: "a", Action: "put"}, {Key: "b", Action: "put"}, {KeyBase64: []byte("\xff"), Action: "delete"}}
	out := revertOut{Puts: 2, Deletes: 1, Differences: slices.Clone(all)}
	out.record(&revert.Result{Rows: 1, Changed: []string{"b", "\xff"}})
	if out.Puts != 1 || out.Deletes != 0 || out.Skipped != 2 {
		t.Errorf("the counts are wrong: %+v", out)
	}
	if !reflect.DeepEqual(out.Changed, all[1:]) || !strings.HasPrefix(out.Differences[1].Action, "skip: ") {
		t.Errorf("the rows are wrong: %+v", out)
	}
}
