package valkey

import (
	"testing"

	"tidal/roll/internal/system/systemtest"
)

func TestMemberPortIsThatOfABusWithTLS(t *testing.T) {
	const plain, secure = `"listener0:name=tcp,port=1",`, `"listener2:name=tls,port=2",`
	const bus = "10.0.0.1:16379"
	forbidden := systemtest.Answer{Error: "NOPERM"}

	for _, tc := range []struct {
		listeners string
		setting   systemtest.Answer
		want      string
	}{
		{plain, forbidden, ""},
		{secure, forbidden, bus},
		{plain + secure, forbidden, "?"},
		{plain + secure, systemtest.Answer{Value: []byte(`["tls-cluster:yes"]`)}, bus},
		{plain + secure, systemtest.Answer{Value: []byte(`["tls-cluster:no"]`)}, ""},
	} {
		recording := systemtest.Load(t, "9.1.0/healthy")
		recording.Rewrite(`"run_id:`, tc.listeners+"$0")
		recording.Rewrite(`\S+ myself`, "10.0.0.1:6379@16379,db1 myself")
		recording.Answers["a "+commandBusTLS] = tc.setting
		systemtest.ExpectMemberPorts(t, replay(recording), "a", tc.want)
	}
}
