package rotation_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidal/node/api"
	"tidal/roll/certs/rotation"
)

const webID = "spiffe://prod/role/reader/web"

func TestRotationNamesEnrolledClientsWithoutANewCertificate(t *testing.T) {
	for name, tt := range map[string]struct {
		enrolled []api.Enrolment
		seen     bool // before the rotation
		want     string
	}{
		"none that has renewed":       {nil, false, ""},
		"no open token":               {[]api.Enrolment{{Identity: webID}}, false, ""},
		"with an old certificate":     {[]api.Enrolment{{Identity: webID, Key: "1"}}, true, "web"},
		"once for two idle instances": {[]api.Enrolment{{Identity: webID, Key: "1"}, {Identity: webID, Key: "2"}}, false, "web"},
		"beside a renewed instance":   {[]api.Enrolment{{Identity: webID, Key: "1"}, {Identity: clientID, Key: "2"}}, false, "app, web"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, true)
				c.enrolled = tt.enrolled
				if tt.seen {
					now := time.Now()
					c.earlier = []api.Handshake{{Identity: webID, Key: "1", Root: c.activeRoot(), Last: now.Add(-time.Hour), NotAfter: now.Add(time.Hour)}}
				}
				err := c.run((*rotation.Rotation).Forward, timeout)
				_, rest, _ := strings.Cut(c.output.String(), "unless they renew by themselves: ")
				named, _, _ := strings.Cut(rest, "\n")
				if err != nil || named != tt.want {
					t.Errorf("the rotation names %q, want %q: %v", named, tt.want, err)
				}
			})
		})
	}
}

// A node that crashes forgets its last handshakes, so a client that has not renewed needs time to connect again.
func TestRotationWaitsForUnseenEnrolledClientsAfterANodeStarts(t *testing.T) {
	unseen := []api.Enrolment{{Identity: webID, Key: "1"}}
	for name, tt := range map[string]struct {
		enrolled []api.Enrolment
		force    bool
		waits    bool
	}{
		"a client is unseen": {unseen, false, true},
		"all have renewed":   {nil, false, false},
		"not with force":     {unseen, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, true)
				c.enrolled = tt.enrolled
				lastStart := time.Now().Add(5 * time.Minute) // the two phases that wait for clients take less
				c.nodes[2].started = lastStart
				o := rotation.Options{Cluster: c, Dir: c.dir, Notes: c.notes(), Soak: soak, Timeout: timeout, Force: tt.force}
				_, err := must(rotation.Open(t.Context(), o)).Forward(t.Context())
				if uptime := time.Since(lastStart); err != nil || (uptime >= time.Minute) != tt.waits {
					t.Errorf("the rotation has ended %v after the node's last start: %v", uptime, err)
				}
			})
		})
	}
}
