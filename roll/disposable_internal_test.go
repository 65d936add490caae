package roll

import "testing"

func TestTableWithOneReplicaMayWaitOnlyIfItIsNamed(t *testing.T) {
	onlyA := []Replica{{Node: "a"}}
	v := &View{Tables: []Table{{Name: "cache", Replicas: onlyA}, {Name: "scratch", Replicas: onlyA}}}

	for want, disposable := range map[Level][]string{Block: {"cache"}, Warn: {"cache", "scratch"}} {
		p := &Plan{Options: Options{Disposable: disposable}}
		if check := checkSingles(v, p.question([]string{"a"})); check.Level != want {
			t.Errorf("with %v: %+v", disposable, check)
		}
	}
}
