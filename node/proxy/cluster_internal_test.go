package proxy

import (
	"syscall"
	"testing"

	"tidal/node/api"
	"tidal/node/client"
)

func TestFailureOfTLSIsLastingOnlyAtEveryEndpoint(t *testing.T) {
	stranger := &client.EndpointError{Endpoint: "a", Err: client.ErrTLS}
	down := &client.EndpointError{Endpoint: "b", Err: syscall.ECONNREFUSED}
	if refusal := refusalOf(&client.UnreachableError{Causes: []*client.EndpointError{stranger, down}}); refusal != nil {
		t.Errorf("beside a node that is down: %v", refusal)
	}
	if refusalOf(&client.UnreachableError{Causes: []*client.EndpointError{stranger}}) == nil {
		t.Error("no refusal at the only endpoint")
	}
}

func TestTablesOfTheFormerClusterAreForgotten(t *testing.T) {
	k := &cluster{tables: map[string]knownTable{"etcd": {}}}
	k.moveTo(api.ClusterID{2})
	if len(k.tables) > 0 {
		t.Errorf("the proxy knows %v", k.tables)
	}
}
