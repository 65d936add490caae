package api_test

import (
	"testing"

	"tidal/node/api"
)

// A node that drains or has no lease because of a fault is not ready,
// with the fault as the reason, and degrades the cluster.
func TestNodeDrainedByFaultDegradesCluster(t *testing.T) {
	for code, lease := range map[string]*api.Lease{"disk-full": {Draining: true}, "stalled": {Draining: true}, "refused": nil, "isolated": nil} {
		o := api.Overview{Status: api.Status{ClusterID: api.ClusterID{1}, Node: "a", MetaLeader: "a"}}
		local := &api.LocalStatus{Reasons: []api.Reason{{Code: "no-lease", Detail: "effect"}, {Code: code, Detail: "cause"}}}
		v := o.View(&api.Member{Node: "b", Live: lease != nil, Lease: lease}, local, "")
		o.Members = append(o.Members, v)
		if v.State != api.MemberNotReady || v.Why != "cause" || !api.Degraded(o.Findings()) {
			t.Errorf("%s: %s (%s), findings %+v", code, v.State, v.Why, o.Findings())
		}
	}
}

// Without a quorum leases do not end, and a node that has just started has
// no heartbeat to age.
func TestNodeThatWasNeverHeardIsDown(t *testing.T) {
	o := api.Overview{Status: api.Status{Node: "a"}}
	if v := o.View(&api.Member{Node: "b", Live: true, Lease: &api.Lease{}}, nil, "connection refused"); v.State != api.MemberDown {
		t.Errorf("it is %s", v.State)
	}
}

func TestNodeShowsAsDrainingBeforeItsLeaseDoes(t *testing.T) {
	o := api.Overview{Status: api.Status{ClusterID: api.ClusterID{1}, Node: "a", MetaLeader: "a"}}
	local := &api.LocalStatus{Reasons: []api.Reason{{Code: "draining"}}}
	v := o.View(&api.Member{Node: "b", Live: true, Lease: &api.Lease{}}, local, "")
	o.Members = append(o.Members, v)
	if v.State != api.MemberDraining || api.Degraded(o.Findings()) {
		t.Errorf("%s, findings %+v", v.State, o.Findings())
	}
}
