package patroni

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/roll/internal/system"
)

// cyclingLeader reaches its store every ten seconds, for a number of cycles. A second later it has its final role.
type cyclingLeader struct {
	queries

	began     time.Time
	cycles    int
	finalRole string
}

func (l cyclingLeader) page(context.Context, string) ([]byte, error) {
	seconds := int(time.Since(l.began).Seconds())
	role := "primary"
	if seconds > l.cycles*10 {
		role = l.finalRole
	}
	return fmt.Appendf(nil, `{"state": "running", "role": %q, "dcs_last_seen": %d}`, role, min(seconds/10, l.cycles)), nil
}

func TestOnlyAWholeCycleShowsContactWithTheStore(t *testing.T) {
	for want, leader := range map[string]cyclingLeader{
		"20s: <nil>":               {cycles: 9, finalRole: "primary"},
		"11s: has stopped leading": {cycles: 1, finalRole: "replica"},
		"40s: has not shown":       {cycles: 0, finalRole: "standby_leader"},
	} {
		synctest.Test(t, func(t *testing.T) {
			leader.began = time.Now()
			c := &cluster{recipe: system.Recipe{Nodes: []system.Node{{ID: "a"}}}, queries: leader}

			err := c.AwaitStoreContact(t.Context(), "a")
			if got := fmt.Sprintf("%s: %v", time.Since(leader.began), err); !strings.HasPrefix(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}
