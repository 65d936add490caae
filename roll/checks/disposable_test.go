package checks_test

import (
	"slices"
	"testing"

	"tidal/roll/checks"
	"tidal/roll/clusterview"
	"tidal/roll/plans"
)

func TestTableWithOneReplicaMayWaitOnlyIfItIsNamed(t *testing.T) {
	onlyA := []clusterview.Replica{{Node: "a"}}
	v := &clusterview.View{Tables: []clusterview.Table{{Name: "cache", Replicas: onlyA}, {Name: "scratch", Replicas: onlyA}}}

	for want, disposable := range map[checks.Level][]string{checks.Block: {"cache"}, checks.Warn: {"cache", "scratch"}} {
		p := &plans.Plan{Options: plans.Options{Disposable: disposable}}
		all := checks.BeforeStop(v, p.Question([]string{"a"}))
		at := slices.IndexFunc(all, func(c checks.Check) bool { return c.Name == "table-single" })
		if check := all[at]; check.Level != want {
			t.Errorf("with %v: %+v", disposable, check)
		}
	}
}
