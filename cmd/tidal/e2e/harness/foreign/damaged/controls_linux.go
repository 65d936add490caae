package damaged

// This file has the controls, in which an earlier release must break a rule.

import (
	"errors"
	"testing"
)

// CheckControl runs one case with the recipe that a release writes, and demands that it breaks the first rule.
func CheckControl[Layout any, Cluster Servers](t *testing.T, hazards Table[Layout, Cluster], layout Layout, drawn Case, release string) {
	t.Helper()

	cluster := hazards.Start(t, layout)
	judge := NewJudge(t, cluster, release)

	err := judge.CheckCase(t, drawn, hazards.BindDamage(t, drawn, cluster))
	if !errors.Is(err, ErrUnsafeStop) {
		t.Fatalf("the test has not detected an unsafe stop; its result is: %v", err)
	}

	t.Logf("detected: %v", err)
}

// CheckLatentControl lets a release roll a cluster with latent damage, and demands that it breaks the third rule.
func CheckLatentControl[Layout any, Cluster Servers](t *testing.T, hazards Table[Layout, Cluster], layout Layout, damageName, release string) {
	t.Helper()

	cluster := hazards.Start(t, layout)
	judge := NewJudge(t, cluster, release)
	judge.Operator.RollBinary = release

	drawn := Case{DamageName: damageName}
	err := judge.CheckCase(t, drawn, hazards.BindDamage(t, drawn, cluster))
	if !errors.Is(err, errLatentDamageSpread) {
		t.Fatalf("the test has not detected the spread of latent damage; its result is: %v", err)
	}

	t.Logf("detected: %v", err)
}
