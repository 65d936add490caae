package bootstrap

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/internal/format/apierr"
	"tidal/node/internal/format/wire"
	"tidal/node/internal/state/meta"
	"tidal/node/kit/defects"
	"tidal/node/kit/sleep"
)

// probeTimeout limits a probe or the delivery of a proposal.
const probeTimeout = 2 * time.Second

// listening is the reason for waiting during listenTime.
const listening = "the founders agree, and listen for calls from an existing cluster of this name before they form one"

// tryForm probes all members, and proposes the cluster if they agree and this node has the lowest
// id. Otherwise it returns the reason for waiting.
func (bs *Bootstrap) tryForm(ctx context.Context) (string, error) {
	ids := slices.Sorted(maps.Keys(bs.o.Members))
	found := bs.probeAll(ctx)
	f := &wire.Formation{Cluster: bs.o.Name, ClusterID: wire.NewClusterID(bs.o.Predecessor), Level: bs.commonLevel(found)}
	var missing []string
	for _, id := range ids {
		m := wire.Founder{Node: id, Address: bs.o.Members[id], Disk: found[id].hello.Disk}
		p := found[id]
		if p.err != nil && !p.hello.ClusterID.IsZero() {
			refusals, err := bs.askToJoin(ctx, []string{m.Address}) // there is a cluster: it cannot be formed again
			return strings.Join(refusals, "; "), err
		}
		if p.err != nil {
			missing = append(missing, p.err.Error())
		}
		f.Members = append(f.Members, m)
	}
	switch why := bs.outgrown(); {
	case why != "":
		return why, nil
	case len(missing) > 0:
		bs.agreed = agreement{}
		return strings.Join(missing, "; "), nil
	case ids[0] != bs.o.Node:
		return "node " + ids[0] + " has the lowest id and is to propose the cluster", nil
	case bs.o.Predecessor.IsZero() && bs.agreed.lasted(found, time.Now()) < listenTime: // a recovery has no port
		return listening, nil
	}
	return "", bs.becomeMember(f, 0)
}

// probe asks a listed member whether it could form this cluster. If the member refuses, its hello is
// returned with the error.
func (bs *Bootstrap) probe(ctx context.Context, id string) (wire.Hello, error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	url := bs.o.Members[id]
	remote, _, err := bs.o.Net.CallAddress(ctx, url, wire.MethodFormProbe, wire.AppendString(nil, bs.list()))
	switch {
	case err != nil:
		return remote, fmt.Errorf("member %s at %s: %w", id, url, err)
	case remote.Incarnation.Node != id:
		return wire.Hello{}, fmt.Errorf("member %s at %s: node %s answers there", id, url, remote.Incarnation.Node)
	}
	return remote, nil
}

// list returns the configured members in a canonical form for comparison.
func (bs *Bootstrap) list() string {
	var b strings.Builder
	for _, id := range slices.Sorted(maps.Keys(bs.o.Members)) {
		fmt.Fprintf(&b, "%s=%s ", id, bs.o.Members[id])
	}
	return b.String()
}

// AnswerProbe returns an error unless this node could found a cluster with the given member list.
func (bs *Bootstrap) AnswerProbe(payload []byte) ([]byte, error) {
	r := wire.NewReader(payload)
	list := r.String("member list", 1<<16)
	if err := r.Done(); err != nil {
		return nil, err
	}
	if f := bs.Formation(); f != nil {
		return nil, apierr.Forbidden("node %s belongs to cluster id %s already: a node with an empty disk must be admitted to it", bs.o.Node, f.ClusterID)
	}
	if why := bs.outgrown(); why != "" {
		return nil, apierr.Forbidden("%s", why)
	}
	if list != bs.list() {
		return nil, apierr.Forbidden("node %s has another member list: %snot %s", bs.o.Node, bs.list(), list)
	}
	return nil, nil
}

// Accept stores the proposal of the lowest present member, unless this node has accepted another.
func (bs *Bootstrap) Accept(from wire.Hello, payload []byte) error {
	f, err := wire.DecodeFormation(payload)
	if err != nil {
		return err
	}
	if p := f.Proposer(); p.Node != from.Incarnation.Node || p.Disk != from.Disk {
		return apierr.Forbidden("%s proposed a cluster, and only the member with the lowest id of those that are there may", from.Incarnation)
	}
	if old := bs.Formation(); old != nil {
		if old.ClusterID == f.ClusterID {
			return nil
		}
		return apierr.Forbidden("node %s belongs to cluster id %s already", bs.o.Node, old.ClusterID)
	}
	if !bs.o.Levels.Speaks(max(f.Level, 1)) {
		return meta.LevelError(bs.o.Node, bs.o.Version, bs.o.Levels, max(f.Level, 1))
	}
	for _, m := range f.Members {
		if m.Node == bs.o.Node && m.Disk != bs.o.Identity.Disk {
			return apierr.Forbidden("the proposed list has disk %s for node %s, which has disk %s", m.Disk, bs.o.Node, bs.o.Identity.Disk)
		}
		if bs.o.Members[m.Node] != m.Address {
			return apierr.Forbidden("node %s has another member list: %s", bs.o.Node, bs.list())
		}
	}
	if (len(f.Members) != len(bs.o.Members) && !defects.On(bs.o.PartVoters)) || f.Cluster != bs.o.Name {
		return apierr.Forbidden("node %s has another member list: %s", bs.o.Node, bs.list())
	}
	return bs.becomeMember(&f, 0)
}

// Deliver sends the proposal to each founder until it accepts or has had a lease, and resumes after
// a restart. It does nothing except on the proposer. Founders that were absent at formation join on
// their own.
func (bs *Bootstrap) Deliver(ctx context.Context, view func() *meta.View, afterRound func()) {
	f := bs.Formation()
	if f.Proposer().Node != bs.o.Node || bs.Admitted() {
		return
	}
	payload := wire.AppendFormation(nil, f)
	left := slices.DeleteFunc(slices.Clone(f.Members), func(m wire.Founder) bool { return m.Node == bs.o.Node || m.Disk.IsZero() })
	for len(left) > 0 {
		left = slices.DeleteFunc(left, func(m wire.Founder) bool {
			err := bs.deliverTo(ctx, view(), m, payload)
			bs.noteDelivery(m, err)
			return err == nil
		})
		afterRound()
		if !sleep.For(ctx, 250*time.Millisecond) {
			break
		}
	}
}

// deliverTo sends the proposal to a founder, unless that node has had a lease.
func (bs *Bootstrap) deliverTo(ctx context.Context, v *meta.View, m wire.Founder, payload []byte) error {
	if now, ok := v.Member(m.Node); !ok || !now.Last.IsZero() {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, _, err := bs.o.Net.CallAddress(ctx, m.Address, wire.MethodFormAccept, payload)
	return err
}

// noteDelivery records the result of a delivery, and logs failures at most once per logInterval.
func (bs *Bootstrap) noteDelivery(m wire.Founder, err error) {
	bs.mu.Lock()
	defer bs.mu.Unlock()
	if err == nil {
		delete(bs.mu.undelivered, m.Node)
		return
	}
	bs.mu.undelivered[m.Node] = fmt.Sprintf("member %s at %s has not taken the founding list: %s", m.Node, m.Address, apierr.Message(err))
	if time.Since(bs.mu.logged) > logInterval {
		bs.mu.logged = time.Now()
		bs.o.Log.Warn("a founding member has not taken the list", "member", m.Node, "error", err)
	}
}

// commonLevel returns a new cluster's feature level: the highest that this node and all responding
// members support.
func (bs *Bootstrap) commonLevel(found map[string]probeResult) uint64 {
	level := bs.o.Levels.Max
	for id, p := range found {
		if p.err == nil && id != bs.o.Node {
			level = min(level, p.hello.Max)
		}
	}
	return level
}

// joinTimeout is the timeout of a request for admission.
const joinTimeout = 5 * time.Second

// formOrJoin makes one attempt to join a cluster or to form a new one. It returns the reason for waiting.
func (bs *Bootstrap) formOrJoin(ctx context.Context) (string, error) {
	outgrown := bs.outgrown()
	refusals, err := bs.askAll(ctx)
	switch {
	case err != nil || bs.Formed():
		return "", err
	case len(bs.o.Join) > 0:
		return strings.Join(refusals, "; "), nil
	case outgrown == "":
		return bs.tryForm(ctx)
	case len(refusals) == 0:
		refusals = []string{"set cluster.join to the address of a member"}
	}
	return outgrown + "; " + strings.Join(refusals, "; ") + "; if that cluster is given up, stop all its nodes and restart this one", nil
}

// askAll asks for admission at the configured addresses and at those of the callers, until it
// succeeds. It returns the distinct reasons for the failures. The listed addresses are left to tryForm.
func (bs *Bootstrap) askAll(ctx context.Context) ([]string, error) {
	urls := slices.Clone(bs.o.Join)
	for _, h := range bs.callers() {
		probed := len(bs.o.Join) == 0 && bs.o.Members[h.Incarnation.Node] == h.Address
		if h.Address != "" && !slices.Contains(urls, h.Address) && (!probed || bs.outgrown() != "") {
			urls = append(urls, h.Address)
		}
	}
	return bs.askToJoin(ctx, urls)
}

// askToJoin asks one member after another to admit this node with its empty disk. If none does, it returns their distinct
// reasons. An error means that the membership could not be stored.
func (bs *Bootstrap) askToJoin(ctx context.Context, urls []string) (refusals []string, _ error) {
	isReported := map[string]bool{}
	for _, url := range urls {
		admission, err := bs.requestAdmission(ctx, url)
		if err == nil {
			return nil, bs.becomeMember(&admission.Formation, admission.Replica)
		}
		if bs.Formed() {
			return nil, nil
		}

		if !isReported[err.Error()] {
			isReported[err.Error()] = true
			refusals = append(refusals, fmt.Sprintf("asked %s to be admitted: %v", url, err))
		}
	}
	return refusals, nil
}

func (bs *Bootstrap) requestAdmission(ctx context.Context, url string) (wire.Admission, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()

	ask := wire.JoinRequest{Address: bs.o.Advertise, Zone: bs.o.Zone, Known: len(bs.o.Join) == 0}
	_, answer, err := bs.o.Net.CallAddress(ctx, url, wire.MethodJoin, wire.AppendJoinRequest(nil, &ask))
	if err != nil {
		return wire.Admission{}, err
	}
	return wire.DecodeAdmission(answer)
}
