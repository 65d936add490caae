package nats

import (
	"testing"

	"tidal/roll/internal/system/systemtest"
)

func TestMemberPortIsThatOfRoutesWithTLS(t *testing.T) {
	recording := systemtest.Load(t, "2.15.2/c-down")
	recording.Rewrite(`"cluster": \{`, `$0 "addr": "0.0.0.0", "cluster_port": 6222,`)
	systemtest.ExpectMemberPorts(t, replay(recording), "a", "")

	recording.Rewrite(`"cluster": \{`, `$0 "tls_required": true,`)
	systemtest.ExpectMemberPorts(t, replay(recording), "a", "0.0.0.0:6222")
	systemtest.ExpectMemberPorts(t, replay(recording), "c", "?")
}
