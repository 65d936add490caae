package roll

import (
	"testing"
	"time"
)

func TestRisingDurationIsNoProgress(t *testing.T) {
	p := stallDetector{minima: map[string][]float64{}}
	p.update("n2 is stalled for 58s")
	p.lastProgress = time.Time{}
	for _, d := range []string{"59.5s", "1m0s", "1m1.2s", "1h0m3s"} {
		p.update("n2 is stalled for " + d)
		if !p.lastProgress.IsZero() {
			t.Fatalf("%s counts as progress", d)
		}
	}
}
