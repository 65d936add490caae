package backup

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
)

// followerC is the third replica of a table. It has each batch some time after its commit.
type followerC struct {
	delay     time.Duration
	isDown    bool
	caughtUp  time.Time
	questions int
}

func (f *followerC) describe(context.Context, string) (api.Table, error) {
	f.questions++
	var lag int64
	if time.Now().Before(f.caughtUp) {
		lag = 1
	}
	return api.Table{Replicas: []api.Replica{{Node: "c", Voter: true, Live: !f.isDown, Lag: &lag}}}, nil
}

// waitForBatches returns the time for which a restore waits during 80 batches.
func (f *followerC) waitForBatches(ctx context.Context) time.Duration {
	wait := &replicaWait{describe: f.describe, stuck: &stuckNodes{}}
	began := time.Now()
	for range 80 {
		f.caughtUp = time.Now().Add(f.delay)
		wait.afterBatch(ctx, "t", 1<<20)
	}
	return time.Since(began)
}

func TestRestoreWaitsForASlowReplicaButNotForAStuckOne(t *testing.T) {
	for name, test := range map[string]struct {
		follower          followerC
		shortest, longest time.Duration
	}{
		"slow":  {follower: followerC{delay: time.Second}, shortest: 80 * time.Second, longest: 81 * time.Second},
		"stuck": {follower: followerC{delay: time.Hour}, longest: 6 * time.Second},
		"down":  {follower: followerC{delay: time.Hour, isDown: true}},
	} {
		synctest.Test(t, func(t *testing.T) {
			if waited := test.follower.waitForBatches(t.Context()); waited < test.shortest || waited > test.longest {
				t.Errorf("the restore has waited %v for a replica that is %s", waited, name)
			}
		})
	}
}

func TestRestoreRarelyAsksAboutReplicasThatKeepUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var follower followerC
		follower.waitForBatches(t.Context())
		if follower.questions < 10 || follower.questions > 12 {
			t.Errorf("80 batches have caused %d questions", follower.questions)
		}
	})
}
