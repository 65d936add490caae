package bootstrap

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"

	"tidal/node/api"
	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/kit/defects"
)

// An operator can form a cluster while some listed members are absent. This cannot create two
// clusters. A proposal always contains the whole list as voters, each node accepts only once, and a
// leader needs a majority of the list. So at most one of two concurrent proposals ever gets a
// leader.
//
// An absent member has no disk in the list. The cluster admits the first disk that it presents,
// under its unused founder's raft id.

// Found forms the cluster with only the named members. The lowest id among them proposes it, on this
// node's request if necessary. Found returns once the proposer has stored its acceptance. Errors are
// *api.Error; a conflict means that nothing was done.
func (bs *Bootstrap) Found(ctx context.Context, named []string) (api.Founded, error) {
	named = slices.Sorted(slices.Values(named))
	if err := bs.mayFound(named); err != nil {
		return api.Founded{}, err
	}
	if named[0] == bs.o.Node {
		f, err := bs.proposeCluster(ctx, named)
		if err != nil {
			return api.Founded{}, err
		}
		return founded(f), nil
	}
	url := bs.o.Members[named[0]]
	ask := wire.Founding{List: bs.list(), Members: named}
	_, b, err := bs.o.Net.CallAddress(ctx, url, wire.MethodFound, wire.AppendFounding(nil, &ask))
	if err != nil {
		return api.Founded{}, apierr.Conflict("node %s has the lowest id of those named and is to propose the cluster: at %s: %s", named[0], url, apierr.Message(err))
	}
	f, err := wire.DecodeFormation(b)
	if err != nil {
		return api.Founded{}, err
	}
	return founded(&f), nil
}

func founded(f *wire.Formation) api.Founded {
	out := api.Founded{Cluster: f.Cluster, ClusterID: f.ClusterID, Proposer: f.Proposer().Node, Members: []string{}, Without: []string{}}
	for _, m := range f.Members {
		if m.Disk.IsZero() {
			out.Without = append(out.Without, m.Node)
		} else {
			out.Members = append(out.Members, m.Node)
		}
	}
	return out
}

// AnswerFound proposes a cluster because an operator asked another member for it.
func (bs *Bootstrap) AnswerFound(ctx context.Context, payload []byte) ([]byte, error) {
	ask, err := wire.DecodeFounding(payload)
	if err != nil {
		return nil, err
	}
	if ask.List != bs.list() {
		return nil, apierr.Conflict("node %s has another member list: %snot %s", bs.o.Node, bs.list(), ask.List)
	}
	if err = bs.mayFound(ask.Members); err != nil {
		return nil, err
	}
	if ask.Members[0] != bs.o.Node {
		return nil, apierr.Conflict("node %s is not the one of %s with the lowest id", bs.o.Node, strings.Join(ask.Members, ", "))
	}
	f, err := bs.proposeCluster(ctx, ask.Members)
	if err != nil {
		return nil, err
	}
	return wire.AppendFormation(nil, f), nil
}

// mayFound validates a founding request against this node's own state.
func (bs *Bootstrap) mayFound(named []string) error {
	if f := bs.Formation(); f != nil {
		return apierr.Conflict("node %s belongs to cluster id %s already", bs.o.Node, f.ClusterID)
	}
	if len(bs.o.Join) > 0 {
		return apierr.Conflict("node %s is to join a running cluster: its configuration has cluster.join", bs.o.Node)
	}
	if why := bs.outgrown(); why != "" {
		return apierr.Conflict("%s", why)
	}
	if len(named) == 0 {
		return apierr.Conflict("no member is named")
	}
	for _, id := range named {
		if _, listed := bs.o.Members[id]; !listed {
			return apierr.Conflict("node %s is not in the member list of node %s: %s", id, bs.o.Node, strings.Join(slices.Sorted(maps.Keys(bs.o.Members)), ", "))
		}
	}
	if all := len(bs.o.Members); 2*len(named) <= all && !defects.On(bs.o.PartVoters) {
		return apierr.Conflict("%d of the %d listed members are named, and a cluster forms with %d or more: else two could form", len(named), all, all/2+1)
	}
	return nil
}

// proposeCluster probes all listed members, and proposes the cluster if the named ones agree and the
// others are absent.
func (bs *Bootstrap) proposeCluster(ctx context.Context, named []string) (*wire.Formation, error) {
	found := bs.probeAll(ctx)
	f := &wire.Formation{Cluster: bs.o.Name, ClusterID: wire.NewClusterID(bs.o.Predecessor), Level: bs.commonLevel(found)}
	var missing []string
	for _, id := range slices.Sorted(maps.Keys(bs.o.Members)) {
		m := wire.Founder{Node: id, Address: bs.o.Members[id]}
		p := found[id]
		isNamed := slices.Contains(named, id)
		switch {
		case p.err != nil && !p.hello.ClusterID.IsZero():
			return nil, apierr.Conflict("%v: this node is to be admitted to that cluster", p.err)
		case isNamed && p.err != nil:
			missing = append(missing, p.err.Error())
		case isNamed:
			m.Disk = p.hello.Disk
		case p.err == nil && !defects.On(bs.o.PartVoters):
			return nil, apierr.Conflict("member %s, which was left out, is running and can take part: name it too, or stop it", id)
		}
		if isNamed || !defects.On(bs.o.PartVoters) {
			f.Members = append(f.Members, m)
		}
	}
	if len(missing) > 0 {
		return nil, apierr.Conflict("not all members that are named can form a cluster: %s", strings.Join(missing, "; "))
	}
	if err := bs.becomeMember(f, 0); err != nil {
		return nil, err
	}
	bs.o.Log.WarnContext(ctx, "forming the cluster without some members, on an operator's request", "with", named, "without", founded(f).Without)
	return f, nil
}

// probeResult is a listed member's answer to a probe.
type probeResult struct {
	hello wire.Hello
	err   error // set if the member cannot form this cluster now
}

// probeAll asks every listed member at once whether it could form this cluster now.
func (bs *Bootstrap) probeAll(ctx context.Context) map[string]probeResult {
	var mu sync.Mutex
	var wg sync.WaitGroup
	out := map[string]probeResult{bs.o.Node: {hello: wire.Hello{Disk: bs.o.Identity.Disk}}}
	for id := range bs.o.Members {
		if id == bs.o.Node {
			continue
		}
		wg.Go(func() {
			hello, err := bs.probe(ctx, id)
			mu.Lock()
			defer mu.Unlock()
			out[id] = probeResult{hello, err}
		})
	}
	wg.Wait()
	return out
}
