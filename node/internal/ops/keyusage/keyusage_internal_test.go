package keyusage

import (
	"testing"

	"tidal/node/api"
)

func TestClientLeavesAReportToOthersAndOnlyAdminsWaitForATable(t *testing.T) {
	r := New(Options{})
	noisy, other, admin := api.Principal{Name: "noisy"}, api.Principal{Name: "other"}, api.Principal{Role: api.RoleAdmin}
	for i, step := range []struct {
		client   api.Principal
		table    api.TableID
		admitted bool
		ahead    int
	}{{noisy, 1, true, 0}, {other, 1, false, 0}, {noisy, 2, true, 0}, {noisy, 3, true, 0}, {noisy, 4, true, 0}, {noisy, 5, false, 0}, {admin, 1, true, 1}} {
		ahead, err := r.begin(&report{table: step.table, client: step.client}, "t")
		if (err == nil) != step.admitted || len(ahead) != step.ahead {
			t.Errorf("step %d: behind %d reports, %v", i, len(ahead), err)
		}
	}
}
