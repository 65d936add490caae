package certs

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/pki"
)

// This file holds the gates of a rotation. Each gate queries the members and returns the
// obstacles to the next phase.

// activeClient is the time for which a client under the outgoing root holds up its removal even without a soak.
const activeClient = time.Minute

// members returns the members that have answered, and an obstacle for each of the others.
func (r *rotation) members(ctx context.Context) (answered []*member, open []string, _ error) {
	all, err := askMembers(ctx, r.cl)
	for _, m := range all {
		switch {
		case m.answered():
			answered = append(answered, m)
		case m.address != "":
			open = append(open, m.silence())
		case !r.force && !r.auto.hasNode(m.Node):
			open = append(open, "node "+m.Node+" is down, and would come back with an untrusted certificate")
		}
	}
	return answered, open, err
}

// each collects the obstacles that why finds on the members.
func (r *rotation) each(ctx context.Context, why func(*member) string) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}
	return append(open, obstaclesOf(all, why)...), nil
}

func obstaclesOf(all []*member, why func(*member) string) (open []string) {
	for _, m := range all {
		if w := why(m); w != "" {
			if p := m.Certificates.Problem; p != "" {
				w += " (its files cannot be used: " + p + ")"
			}
			open = append(open, "node "+m.Node+" "+w)
		}
	}
	return open
}

// ready is the gate for starting a rotation.
func (r *rotation) ready(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	if err == nil {
		err = refuseOtherAuthority(r.dir, all)
	}
	return append(open, obstaclesOf(all, func(m *member) string {
		if m.Certificates.Problem != "" {
			return "has not loaded its current files"
		}
		return ""
	})...), err
}

// supply delivers a file to a member that lacks it. It returns the obstacle: what the member lacks and, if the delivery
// has failed, how to copy the file.
func (r *rotation) supply(m *member, lacks, file string, deliver func() (bool, error)) string {
	byHand := lacks + ": give it the " + file
	if !r.delivers {
		return byHand
	}
	last := r.failed[m.Node]
	if last.err == nil || last.file != file || time.Since(last.at) >= deliveryRetry {
		_, err := deliver()
		last = failedDelivery{file, time.Now(), err}
		r.failed[m.Node] = last
	}
	if last.err != nil {
		return fmt.Sprintf("%s by hand, since the delivery failed: %v", byHand, last.err)
	}
	return lacks
}

func (r *rotation) supplyBundle(ctx context.Context, m *member, lacks string) string {
	return r.supply(m, lacks, "bundle.crt from "+r.dir, func() (bool, error) {
		return courier{r.cl, r.dir}.bundle(ctx, m, func(root string) bool { return root == r.state.Old || root == r.state.New })
	})
}

func (r *rotation) supplyCertificate(ctx context.Context, m *member) string {
	return r.supply(m, "does not use its new certificate yet", "tls.crt from "+r.dir+"/nodes/"+m.folder(), func() (bool, error) {
		return courier{r.cl, r.dir}.certificate(ctx, m)
	})
}

func (r *rotation) trustsBoth(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m *member) string {
		if !m.trusts(r.state.Old) || !m.trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "does not trust both roots yet")
		}
		return ""
	})
}

// usesNew requires that every member uses its new certificate. A client with the old bundle cannot verify that one, and
// no node sees a client's bundle. The deliveries therefore wait until the clients show their own new certificates.
func (r *rotation) usesNew(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}
	behind := slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return m.Certificates.Issuer == r.files.NewIssuer })
	if len(behind) == len(all) && !r.force {
		if clients := r.clientsBehind(all, r.state.Old, max(r.soak, recentClient)); len(clients) > 0 {
			return append(open, clients...), nil
		}
	}
	return append(open, obstaclesOf(behind, func(m *member) string { return r.supplyCertificate(ctx, m) })...), nil
}

// clientsBehind returns an obstacle for each client whose last handshake was under a root, within the given time.
func (r *rotation) clientsBehind(all []*member, root string, within time.Duration) (open []string) {
	for _, h := range api.LastHandshakes(statuses(all)...) {
		if h.OfClient() && h.Root == root && h.Age() < within && time.Now().Before(h.NotAfter) {
			open = append(open, r.oldClient(&h)+", or revoke it")
		}
	}
	return open
}

func (r *rotation) oldClient(h *api.Handshake) string {
	if r.auto.hasKey(h.Key) {
		return "client " + h.Identity + " last connected with its old certificate: have it load the renewed one"
	}
	return "client " + h.Identity + " connects with its old certificate: give it the new tls.crt and bundle.crt from " + r.dir
}

// noOldConnection requires that no connection has used a certificate of the old authority, on
// either side, for the soak time.
func (r *rotation) noOldConnection(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	var conns []string
	if err == nil {
		conns, err = r.connections(all, false)
	}
	if err != nil {
		r.cleanSince = time.Time{}
		return nil, err
	}
	open = r.soaked(append(open, conns...))
	if r.cleanSince.IsZero() {
		return open, nil
	}
	// Short connections are rarely open when a node is asked.
	short := r.oldHandshakes(all, min(r.soak, time.Since(r.cleanSince)))
	if len(short) == 0 && !r.force {
		short = r.clientsBehind(all, r.state.Old, activeClient)
	}
	if len(short) > 0 {
		return short, nil
	}
	return open, nil
}

// oldHandshakes returns an obstacle for each client that has made a handshake under the old root within the given time,
// even if it has made a later one: it may run more than once.
func (r *rotation) oldHandshakes(all []*member, within time.Duration) (open []string) {
	for _, h := range lastHandshakes(all) {
		if h.OfClient() && h.Root == r.state.Old && h.Age() < within {
			open = append(open, r.oldClient(&h.Handshake))
		}
	}
	return slices.Compact(open)
}

// soaked restarts the soak if there are obstacles, and otherwise reports an unfinished soak as one.
func (r *rotation) soaked(open []string) []string {
	if len(open) > 0 {
		r.cleanSince = time.Time{}
		return open
	}
	if r.cleanSince.IsZero() {
		r.cleanSince = time.Now()
	}
	if end := r.cleanSince.Add(r.soak); time.Now().Before(end) {
		return []string{"the soak, until " + end.UTC().Format(time.RFC3339)}
	}
	return nil
}

// connections returns an obstacle for each member with an open connection under the outgoing authority.
func (r *rotation) connections(all []*member, undo bool) ([]string, error) {
	old, err := r.files.OldSerials(r.dir, undo)
	if err != nil {
		return nil, err
	}
	return obstaclesOf(all, func(m *member) string {
		for _, conn := range m.Connections {
			switch {
			case old[conn.Own]:
				return fmt.Sprintf("has %s with %s, made with its old certificate", shell.Quantity(conn.Count, "connection"), shell.OrDash(conn.Identity))
			case old[conn.Peer]:
				return fmt.Sprintf("has %s with %s, which shows its old certificate: it needs its new one", shell.Quantity(conn.Count, "connection"), conn.Identity)
			}
		}
		return ""
	}), nil
}

func (r *rotation) trustsNewAlone(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m *member) string {
		if m.trusts(r.state.Old) || !m.trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "still trusts the old root")
		}
		return ""
	})
}

// usesOld requires that no member or client uses the new authority. It does not ask for the old one: release 0.2.0 began
// rotations from any directory.
func (r *rotation) usesOld(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	open = append(open, obstaclesOf(all, func(m *member) string {
		if m.Certificates.Issuer == r.files.NewIssuer {
			return r.supplyCertificate(ctx, m)
		}
		return ""
	})...)
	if err != nil || len(open) > 0 {
		return open, err
	}
	if open, err = r.connections(all, true); err != nil || len(open) > 0 || r.force {
		return open, err
	}
	return r.clientsBehind(all, r.state.New, activeClient), nil
}

func (r *rotation) trustsOldAlone(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m *member) string {
		if m.trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "still trusts the new root")
		}
		return ""
	})
}

// noteUnseen names the clients that will be refused unless they get new certificates: those in the directory or known
// to the nodes that no node has seen under the new root.
func (r *rotation) noteUnseen(ctx context.Context) error {
	all, _, err := r.members(ctx)
	if err != nil {
		return err
	}
	leaves, err := leavesIn(r.dir)
	if err != nil {
		return err
	}
	unseen := map[string]bool{}
	for _, e := range leaves {
		unseen[e.Identity] = e.Kind == "client" && e.State != pki.StateRevoked
	}
	for _, h := range api.LastHandshakes(statuses(all)...) {
		unseen[h.Identity] = h.OfClient() && !r.auto.hasKey(h.Key) && h.Root == r.state.Old && time.Now().Before(h.NotAfter)
	}
	for _, m := range all {
		if len(m.Handshakes) == 0 { // it would list this command's
			r.a.Notef("note: node %s runs release %s, which records no handshakes: clients with short connections may go unnoticed", m.Node, m.Version)
			return nil
		}
	}
	maps.DeleteFunc(unseen, func(_ string, is bool) bool { return !is })
	if len(unseen) > 0 {
		r.a.Notef("note: these clients were not seen with a new certificate, and need their tls.crt and bundle.crt from %s: %s",
			r.dir, strings.Join(slices.Sorted(maps.Keys(unseen)), ", "))
	}
	return nil
}
