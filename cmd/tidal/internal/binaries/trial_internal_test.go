package binaries

import (
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestGuardActsOnlyAfterSilence(t *testing.T) {
	const patience = 10 * time.Second
	for _, hangs := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			reports, node := io.Pipe()
			defer node.Close()
			go func() {
				<-time.After(time.Minute) // the old incarnation is still closing
				for range 10 {
					node.Write([]byte{'.'})
					<-time.After(patience - time.Second)
				}
				if !hangs {
					node.Close()
				}
			}()
			began := time.Now()
			acts := awaitSilence(reports, patience)
			if took := time.Since(began); acts != hangs || took < 150*time.Second || took > 151*time.Second {
				t.Errorf("the node hangs: %t; the guard acts: %t, after %v", hangs, acts, took)
			}
		})
	}
}

func FuzzExcerptIsShortAndHasTheCauseOfACrash(f *testing.F) {
	f.Add("")
	f.Add(strings.Repeat("\tmain.go:1\n", 100))
	f.Add(strings.Repeat("ä", 1000))
	f.Fuzz(func(t *testing.T, stack string) {
		lines := excerpt(strings.Repeat("level=INFO\n", 50) + "panic: a defect\n" + stack)
		tooLong := slices.ContainsFunc(lines, func(line string) bool { return len(line) > 2*excerptLineBytes })
		if len(lines) > excerptLines || tooLong || !slices.Contains(lines, "panic: a defect") {
			t.Errorf("got %q", lines)
		}
	})
}
