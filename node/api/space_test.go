package api_test

import (
	"slices"
	"testing"

	"tidal/node/api"
)

func TestWaitingSnapshotsAreAFinding(t *testing.T) {
	local := &api.LocalStatus{
		Space:            &api.Space{Total: 200 << 20, Available: 40 << 20, Reserve: 32 << 20},
		WaitingSnapshots: []api.WaitingSnapshot{{Table: "orders", Bytes: 105 << 20}, {Table: "users", Bytes: 9 << 20}},
	}
	o := api.Overview{Members: []api.MemberView{{Member: api.Member{Node: "c"}, Local: local, State: api.MemberServing}}}
	want := api.Finding{Kind: "disk-low", Node: "c", Text: "node c has no disk space to copy tables orders, users: a snapshot needs 105 MiB, and 8 MiB are free above the reserve"}
	if got := o.Findings(); !slices.Contains(got, want) {
		t.Errorf("the findings are %+v", got)
	}
}
