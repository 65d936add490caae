package recipe_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"tidal/roll"
	"tidal/roll/plans"
)

// A drain belongs to one incarnation. A node that restarts by itself is
// drained again.
func TestNodeThatRestartsItselfIsDrainedAgain(t *testing.T) {
	t.Parallel()
	p, s := newFakeCluster(t)
	o := newOperator(t, s)
	o.begin(t, plans.Options{Only: []string{"n1"}})
	ended := false
	o.runner.Say = func(e roll.Event) {
		if e.State != roll.StatePeersAcked || ended {
			return
		}
		ended = true
		f, err := os.OpenFile(filepath.Join(p.dir, "log"), os.O_APPEND|os.O_WRONLY, 0)
		if err == nil {
			_, err = f.WriteString("restart n1 itself\n")
			_ = f.Close() // it was written
		}
		if err != nil {
			t.Error(err)
		}
	}
	if _, err := o.runner.Run(t.Context()); err != nil {
		t.Fatal(err)
	}
	want := []string{"drain n1", "restart n1 itself", "drain n1", "restart n1 1", "undrain n1"}
	if got := p.log(); !slices.Equal(got, want) {
		t.Errorf("what was run is %v, want %v", got, want)
	}
}
