package operate

import (
	"strings"
	"testing"

	"tidal/roll/plans"
)

func TestTopRefusesManualDriver(t *testing.T) {
	r := &Background{Session: &Session{cluster: storeCluster{}}}
	r.Session.Target.Roll.Driver = plans.DriverManual
	if _, err := r.Plan(t.Context()); err == nil || !strings.Contains(err.Error(), "by hand") {
		t.Errorf("plan: %v", err)
	}
	if _, err := r.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "by hand") {
		t.Errorf("start: %v", err)
	}
}
