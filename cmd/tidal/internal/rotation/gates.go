package rotation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/internal/authority"
	"tidal/cmd/tidal/internal/shell"
	"tidal/node/api"
	"tidal/node/unstable/certrules"
	"tidal/node/unstable/plural"
	"tidal/pki"
)

// This file holds the gates of a rotation. Each gate queries the members and returns the
// obstacles to the next phase.

// activeClient is the time for which a client under the outgoing root holds up its removal even without a soak.
const activeClient = time.Minute

// members returns the members that have answered, and an obstacle for each of the others.
func (r *Rotation) members(ctx context.Context) (answered []*authority.Member, open []string, _ error) {
	all, err := authority.AskMembers(ctx, r.o.Cluster)
	for _, m := range all {
		switch {
		case m.Answered():
			answered = append(answered, m)
		case m.Address != "":
			open = append(open, m.Silence())
		case r.o.Force:
		case (r.lost || r.replacesLost()) && !slices.Contains(r.auto.registry.CutOff, m.Node):
			open = append(open, "node "+m.Node+" is down, and may lack the new root")
		case r.auto != nil && r.rekeys() && !slices.Contains(r.auto.registry.CutOff, m.Node):
			open = append(open, "node "+m.Node+" is down, and cannot replace its key: start it, or go on with --force, which revokes that key")
		case !r.auto.mayMiss(m.Node):
			open = append(open, "node "+m.Node+" is down, and would come back with an untrusted certificate")
		}
	}
	return answered, open, err
}

// each collects the obstacles that why finds on the members.
func (r *Rotation) each(ctx context.Context, why func(*authority.Member) string) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}
	return append(open, obstaclesOf(all, why)...), nil
}

func obstaclesOf(all []*authority.Member, why func(*authority.Member) string) (open []string) {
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
func (r *Rotation) ready(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	if err == nil {
		err = authority.RefuseOther(r.o.Dir, all)
	}
	return append(open, obstaclesOf(all, func(m *authority.Member) string {
		if m.Certificates.Problem != "" {
			return "has not loaded its current files"
		}
		return ""
	})...), err
}

// supply delivers a file to a member that lacks it. It returns the obstacle: what the member lacks and, if the delivery
// has failed, how to copy the file.
func (r *Rotation) supply(m *authority.Member, lacks, file string, deliver func() (bool, error)) string {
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

func (r *Rotation) courier() authority.Courier {
	return authority.Courier{Cluster: r.o.Cluster, Dir: r.o.Dir}
}

func (r *Rotation) supplyBundle(ctx context.Context, m *authority.Member, lacks string) string {
	return r.supply(m, lacks, "bundle.crt from "+r.o.Dir, func() (bool, error) {
		return r.courier().Bundle(ctx, m, func(root string) bool { return root == r.state.Old || root == r.state.New })
	})
}

func (r *Rotation) supplyCertificate(ctx context.Context, m *authority.Member) string {
	return r.supply(m, "does not use its new certificate yet", "tls.crt from "+r.o.Dir+"/nodes/"+m.Folder(), func() (bool, error) {
		return r.courier().Certificate(ctx, m)
	})
}

func (r *Rotation) trustsBoth(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m *authority.Member) string {
		if !m.Trusts(r.state.Old) || !m.Trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "does not trust both roots yet")
		}
		return ""
	})
}

// usesNew requires that every member uses its new certificate. A client with the old bundle cannot verify that one, and
// no node sees a client's bundle. The deliveries therefore wait until the clients show their own new certificates.
func (r *Rotation) usesNew(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}
	behind := slices.DeleteFunc(slices.Clone(all), func(m *authority.Member) bool { return m.Certificates.Issuer == r.files.NewIssuer })
	if len(behind) == len(all) && !r.o.Force {
		open = append(open, r.clientsBehind(all, r.state.Old, max(r.o.Soak, certrules.RecentClient))...)
		if len(open) > 0 { // a silent member may know of further clients
			return open, nil
		}
	}
	return append(open, obstaclesOf(behind, func(m *authority.Member) string { return r.supplyCertificate(ctx, m) })...), nil
}

// clientsBehind returns an obstacle for each client whose last handshake was under a root, within the given time. If there
// is none, it returns those of instancesBehind.
func (r *Rotation) clientsBehind(all []*authority.Member, root string, within time.Duration) (open []string) {
	for _, h := range api.LastHandshakes(authority.Statuses(all)...) {
		if h.OfClient() && h.Root == root && h.Age() < within && time.Now().Before(h.NotAfter) {
			open = append(open, r.oldClient(&h)+", or revoke it")
		}
	}
	if len(open) > 0 {
		return open
	}
	return r.instancesBehind(all, root)
}

// instancesBehind returns an obstacle for each application that has just made a handshake under a root. Its later
// handshakes may be those of another instance, which has a copy of the same certificate. Enrolled instances have keys of their
// own. Admins do not count, because this command has just used both of its certificates.
func (r *Rotation) instancesBehind(all []*authority.Member, root string) (open []string) {
	quiet := r.quietTime()
	restarted := startedWithin(all, quiet)
	for _, h := range authority.LastHandshakes(all) {
		isApplication := h.OfClient() && !strings.Contains(h.Identity, "/role/admin/")
		if isApplication && h.Root == root && (h.Age() < quiet || restarted) && !r.auto.hasKey(h.Key) {
			open = append(open, fmt.Sprintf("client %s must not use its former certificate for %v: if it has several instances, give each the files from %s",
				certrules.Holder(h.Identity), quiet, r.o.Dir))
		}
	}
	return slices.Compact(open)
}

// quietTime returns the time for which the members must have seen no application under the outgoing root.
func (r *Rotation) quietTime() time.Duration {
	if r.o.Timeout > 0 {
		return min(activeClient, r.o.Timeout/2) // the wait alone must not pause the rotation
	}
	return activeClient
}

// startedWithin reports whether any member has run for less than d. Such a member has missed the handshakes while it was
// down, and a crash loses the last ones. A handshake's time and age give the member's own clock.
func startedWithin(all []*authority.Member, d time.Duration) bool {
	return slices.ContainsFunc(all, func(m *authority.Member) bool {
		if len(m.Handshakes) == 0 {
			return false
		}
		h := m.Handshakes[0]
		return h.Last.Add(h.Age()).Sub(m.Started) < d
	})
}

func (r *Rotation) oldClient(h *api.Handshake) string {
	if r.auto.hasKey(h.Key) {
		return "client " + certrules.Holder(h.Identity) + " last connected with its old certificate: have it load the renewed one"
	}
	const old = " connects with its old certificate: give it "
	switch {
	case r.state.Phase == api.RotateUndo:
		return "client " + certrules.Holder(h.Identity) + " connects with a certificate of the new authority: give it its files from " + r.o.Dir + " again"
	case r.lost:
		return "client " + certrules.Holder(h.Identity) + old + "one from `tidal certs issue client NAME=ROLE --dir " + r.o.Dir + "`, and that bundle.crt, or go on with --force"
	case r.rekeyState() != "":
		return "client " + certrules.Holder(h.Identity) + old + "the new tls.key, tls.crt and bundle.crt from " + r.o.Dir
	}
	return "client " + certrules.Holder(h.Identity) + old + "the new tls.crt and bundle.crt from " + r.o.Dir
}

// noOldConnection requires that no connection has used a certificate of the old authority, on
// either side, for the soak time.
func (r *Rotation) noOldConnection(ctx context.Context) ([]string, error) {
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
	short := r.oldHandshakes(all, min(r.o.Soak, time.Since(r.cleanSince)))
	if len(short) == 0 && !r.o.Force {
		short = r.notRestarted(all)
	}
	if len(short) == 0 && !r.o.Force {
		short = r.clientsBehind(all, r.state.Old, activeClient)
	}
	if len(short) == 0 && !r.o.Force {
		short = r.mayBeForgotten(all)
	}
	if len(short) > 0 {
		return short, nil
	}
	return open, nil
}

// oldHandshakes returns an obstacle for each client that has made a handshake under the old root within the given time,
// even if it has made a later one: it may run more than once.
func (r *Rotation) oldHandshakes(all []*authority.Member, within time.Duration) (open []string) {
	for _, h := range authority.LastHandshakes(all) {
		if h.OfClient() && h.Root == r.state.Old && h.Age() < within {
			open = append(open, r.oldClient(&h.Handshake))
		}
	}
	return slices.Compact(open)
}

// soaked restarts the soak if there are obstacles, and otherwise reports an unfinished soak as one.
func (r *Rotation) soaked(open []string) []string {
	if len(open) > 0 {
		r.cleanSince = time.Time{}
		return open
	}
	if r.cleanSince.IsZero() {
		r.cleanSince = time.Now()
	}
	if end := r.cleanSince.Add(r.o.Soak); time.Now().Before(end) {
		return []string{"the soak, until " + end.UTC().Format(time.RFC3339)}
	}
	return nil
}

// connections returns an obstacle for each member with an open connection under the outgoing authority.
func (r *Rotation) connections(all []*authority.Member, undo bool) ([]string, error) {
	if r.lost { // only the handshakes tell
		return nil, nil
	}
	old, err := r.files.OldSerials(r.o.Dir, undo)
	if err != nil {
		return nil, err
	}
	return obstaclesOf(all, func(m *authority.Member) string {
		for _, conn := range m.Connections {
			switch {
			case old[conn.Own]:
				return fmt.Sprintf("has %s with %s, made with its old certificate", plural.Count(conn.Count, "connection"), shell.OrDash(certrules.Holder(conn.Identity)))
			case old[conn.Peer]:
				return fmt.Sprintf("has %s with %s, which shows its old certificate: it needs its new one", plural.Count(conn.Count, "connection"), certrules.Holder(conn.Identity))
			}
		}
		return ""
	}), nil
}

func (r *Rotation) trustsNewAlone(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m *authority.Member) string {
		if m.Trusts(r.state.Old) || !m.Trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "still trusts the old root")
		}
		return ""
	})
}

// usesOld requires that no member or client uses the new authority. It does not ask for the old one: release 0.2.0 began
// rotations from any directory.
func (r *Rotation) usesOld(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	open = append(open, obstaclesOf(all, func(m *authority.Member) string {
		if m.Certificates.Issuer == r.files.NewIssuer {
			return r.supplyCertificate(ctx, m)
		}
		return ""
	})...)
	if err != nil || len(open) > 0 {
		return open, err
	}
	if open, err = r.connections(all, true); err != nil || len(open) > 0 || r.o.Force {
		return open, err
	}
	return r.clientsBehind(all, r.state.New, activeClient), nil
}

func (r *Rotation) trustsOldAlone(ctx context.Context) ([]string, error) {
	return r.each(ctx, func(m *authority.Member) string {
		if m.Trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "still trusts the new root")
		}
		return ""
	})
}

// NoteUnseen names the clients that will be refused unless they get new certificates: those in the directory, enrolled or
// known to the nodes that no node has seen under the new root.
func (r *Rotation) NoteUnseen(ctx context.Context) error {
	all, _, err := r.members(ctx)
	if err != nil {
		return err
	}
	leaves, err := authority.Leaves(r.o.Dir)
	if err != nil {
		return err
	}
	unseen := map[string]bool{}
	for _, e := range leaves {
		unseen[certrules.Holder(e.Identity)] = e.Kind == "client" && e.State != pki.StateRevoked
	}
	for _, h := range api.LastHandshakes(authority.Statuses(all)...) {
		unseen[certrules.Holder(h.Identity)] = h.OfClient() && !r.auto.hasKey(h.Key) && h.Root == r.state.Old && time.Now().Before(h.NotAfter)
	}
	for _, m := range all {
		if len(m.Handshakes) == 0 { // it would list this command's
			r.o.Notes.Notef("note: node %s runs release %s, which records no handshakes: clients with short connections may go unnoticed", m.Node, m.Version)
			return nil
		}
	}
	if names := r.unseenEnrolled(all); len(names) > 0 {
		r.o.Notes.Notef("note: these enrolled clients were not seen with a new certificate, and need `tidal certs enrol` on their folders unless they renew by themselves: %s",
			strings.Join(names, ", "))
	}
	maps.DeleteFunc(unseen, func(_ string, is bool) bool { return !is })
	if len(unseen) > 0 {
		r.o.Notes.Notef("note: these clients were not seen with a new certificate, and need their tls.crt and bundle.crt from %s: %s",
			r.o.Dir, strings.Join(slices.Sorted(maps.Keys(unseen)), ", "))
	}
	return nil
}
