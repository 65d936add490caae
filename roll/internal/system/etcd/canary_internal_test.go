package etcd

import "testing"

func TestCanaryCountsEachLostWriteOnce(t *testing.T) {
	c := &canary{}
	c.mu.acknowledged = 12

	c.compareLocked(12, 12)
	c.compareLocked(10, 11) // An attempt that began earlier has overtaken another.
	if c.mu.lost != 0 {
		t.Fatalf("%d writes count as lost although none is", c.mu.lost)
	}

	c.compareLocked(12, 9)
	c.compareLocked(12, 10) // A concurrent attempt finds the same loss.
	if c.mu.lost != 3 {
		t.Errorf("%d writes count as lost, want 3", c.mu.lost)
	}
}
