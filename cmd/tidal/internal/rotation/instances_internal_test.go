package rotation

import (
	"testing"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/node/api"
)

// sawBothCertificates returns a member at which a key has just connected under the root "old", and then under "new".
func sawBothCertificates(key string) []*authority.Member {
	const app = "spiffe://prod/role/writer/app"
	end := time.Now().Add(time.Hour)
	m := &authority.Member{}
	m.Handshakes = []api.Handshake{
		{Identity: app, Key: key, Issuer: "old", Root: "old", Ago: 2000, NotAfter: end},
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
