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
		lease = "over 2.33 s, they can lose a lease of 5 s"
		owner = lease + "; over 5 s, they give up on a new connection; over 8 s, they wait longer than for an owner"
	)
	for shut, want := range map[int64]string{
		2300:  "",
		3000:  "its restart held clients for 3.00 s: " + lease,
		9000:  "its restart held clients for 9.00 s: " + owner,
		10500: "its restart held clients for 10.50 s: " + owner + "; over 10 s, they give up on a response",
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
