package etcd

import (
	"testing"

	"tidal/roll/internal/system/systemtest"
)

func TestMemberPortsAreThePeerURLsWithTLS(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/learner")
	systemtest.ExpectMemberPorts(t, replay(recording), "b", "")

	recording.Rewrite("http://", "https://")
	systemtest.ExpectMemberPorts(t, replay(recording), "b", "127.0.0.12:21311")
	systemtest.ExpectMemberPorts(t, replay(recording), "d", "127.0.0.14:21311") // the learner

	systemtest.ExpectMemberPorts(t, replay(systemtest.Load(t, "3.7.3/c-down")), "c", "?")
}
