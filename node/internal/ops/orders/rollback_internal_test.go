package orders

import (
	"testing"

	"tidal/node/api"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/rules/trial"
)

// A plain restart continues a trial, but not once a rollback has installed the old binary.
func TestPlainRestartDuringARollbackRunsTheInstalledBinary(t *testing.T) {
	m := &machine{terms: onTrial, installed: oldBinary}
	view := &meta.View{Rolls: []*wire.Roll{rollbackRoll("")}}
	trials := trialsOf(m, view)
	if err := trials.follow(t.Context()); err != nil {
		t.Fatal(err)
	}
	binary, terms := trials.Target(api.NodeOrder{})
	if binary != "" || terms != (trial.Terms{}) {
		t.Errorf("the restart leads to %.4s with %+v, want the installed binary and no trial", binary, terms)
	}
}
