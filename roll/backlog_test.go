package roll_test

import (
	"slices"
	"testing"
	"testing/synctest"

	"tidal/roll"
	"tidal/roll/plans"
)

func TestLongRestartsWarnOfEachLimitThatTheyPass(t *testing.T) {
	const (
		lease = " s for its restart; leases of 5 s may have expired"
		owner = lease + "; new connections may have timed out; requests that waited for a table's owner may have failed"
	)
	for shut, want := range map[int64]string{
		2300:  "",
		3000:  "clients waited 3.0" + lease,
		9000:  "clients waited 9.0" + owner,
		10500: "clients waited 10.5" + owner + "; other requests may have timed out",
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newFakeCluster()
			s.shut = shut
			report, err := s.run(t, plans.Options{}, nil)
			if err != nil {
				t.Fatal(err)
			}
			told := slices.ContainsFunc(s.events, func(e roll.Event) bool { return e.Node == "a" && e.Note == "warning: "+want })
			if got := report.Nodes[0].Warning; got != want || told != (want != "") {
				t.Errorf("after %d ms the report warns %q, want %q; told during the roll: %v", shut, got, want, told)
			}
		})
	}
}
