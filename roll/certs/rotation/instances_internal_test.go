package rotation

import (
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/roll/certs/authority"
)

// sawBothCertificates returns a member at which a key has just connected under the root "old", and then under "new".
func sawBothCertificates(key string) []*authority.Member {
	const app = "spiffe://prod/role/writer/app"
	end := time.Now().Add(time.Hour)
	m := &authority.Member{}
	m.Handshakes = []api.Handshake{
		{Identity: app, Key: key, Issuer: "old", Root: "old", Last: time.Now(), Ago: 2000, NotAfter: end},
		{Identity: app, Key: key, Issuer: "new", Root: "new", Ago: 1000, NotAfter: end},
	}
	return []*authority.Member{m}
}

func TestRotationWaitsForNoOtherInstanceOfAnEnrolledKey(t *testing.T) {
	r := &Rotation{o: Options{Timeout: time.Hour}, auto: &autoRotation{}}
	r.auto.registry.Enrolled = []api.Enrolment{{Key: "enrolled"}}
	for key, want := range map[string]int{"enrolled": 0, "copied": 1} {
		if open := r.clientsBehind(sawBothCertificates(key), "old", activeClient); len(open) != want {
			t.Errorf("the %s key has the obstacles %q, want %d", key, open, want)
		}
	}
}

func TestOtherInstanceIsAnObstacleWithoutATimeout(t *testing.T) {
	r := &Rotation{}
	if open := r.clientsBehind(sawBothCertificates("copied"), "old", activeClient); len(open) != 1 {
		t.Errorf("the obstacles are %q, want one", open)
	}
}

func TestWaitForOtherInstancesBeginsAgainWhenANodeStarts(t *testing.T) {
	nodeClock := time.Now().Add(24 * time.Hour)
	for uptime, want := range map[time.Duration]int{59 * time.Second: 1, time.Minute: 0} {
		all := sawBothCertificates("copied")
		all[0].Handshakes[0].Ago = time.Hour.Milliseconds()
		crashed := &authority.Member{}
		crashed.Started = nodeClock.Add(-uptime)
		crashed.Handshakes = []api.Handshake{{Identity: "spiffe://prod/node/a", Last: nodeClock.Add(-time.Second), Ago: 1000}}
		all = append(all, crashed)
		if open := new(Rotation).clientsBehind(all, "old", activeClient); len(open) != want {
			t.Errorf("%v after the start the obstacles are %q, want %d", uptime, open, want)
		}
	}
}

func TestRollbackNamesClientWithTheNewCertificate(t *testing.T) {
	r := &Rotation{state: api.Rotation{Phase: api.RotateUndo}}
	open := r.clientsBehind(sawBothCertificates("copied"), "new", activeClient)
	if len(open) != 1 || !strings.Contains(open[0], "client app connects with a certificate of the new authority") {
		t.Errorf("the obstacles are %q", open)
	}
}

func TestEnrolledClientCountsAsRenewedForADay(t *testing.T) {
	r := &Rotation{state: api.Rotation{Old: "old", New: "new"}, auto: &autoRotation{}}
	r.auto.registry.Enrolled = []api.Enrolment{{Identity: "spiffe://prod/role/writer/app", Key: "enrolled"}}
	for age, want := range map[time.Duration]int{24 * time.Hour: 0, 26 * time.Hour: 1} {
		all := sawBothCertificates("enrolled")
		all[0].Handshakes[0].Ago = age.Milliseconds() + 1
		all[0].Handshakes[1].Ago = age.Milliseconds()
		if names := r.unseenEnrolled(all); len(names) != want {
			t.Errorf("after %v the unseen clients are %q, want %d", age, names, want)
		}
	}
}

func TestClientOfALostAuthorityIsNotToldToRenew(t *testing.T) {
	r := &Rotation{lost: true, auto: &autoRotation{}}
	r.auto.registry.Enrolled = []api.Enrolment{{Identity: "spiffe://prod/role/writer/app", Key: "enrolled"}}
	if names := r.unseenEnrolled(nil); len(names) != 0 {
		t.Errorf("the unseen clients are %q", names)
	}
}

func TestWaitAfterANodesStartEndsWithinHalfOfTheTimeout(t *testing.T) {
	r := &Rotation{o: Options{Timeout: 40 * time.Second}, state: api.Rotation{Old: "old", New: "new"}, auto: &autoRotation{}}
	r.auto.registry.Enrolled = []api.Enrolment{{Identity: "spiffe://prod/role/writer/app", Key: "enrolled"}}
	for uptime, want := range map[time.Duration]int{19 * time.Second: 1, 20 * time.Second: 0} {
		now := time.Now()
		m := &authority.Member{}
		m.Started = now.Add(-uptime)
		m.Handshakes = []api.Handshake{{Identity: "spiffe://prod/node/a", Last: now}}
		if open := r.mayBeForgotten([]*authority.Member{m}); len(open) != want {
			t.Errorf("%v after the start the obstacles are %q, want %d", uptime, open, want)
		}
	}
}
