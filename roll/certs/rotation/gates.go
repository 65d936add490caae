package rotation

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/pki"
	"tidal/pki/certrules"
	"tidal/roll/certs/authority"
)

// A gate queries the members, and returns the obstacles to the next phase as sentences. It is open if there are none.

// activeClient is the time for which a client under the outgoing root holds up its removal even without a soak.
const activeClient = time.Minute

// members returns the members that have answered, and an obstacle for each of the others. A member that is down is no
// obstacle with Force, or if it may miss this rotation.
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
	open = append(open, r.lacksBridge(all)...)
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

// usesNew requires that every member uses its new certificate. A client with the old bundle can verify that one only
// through a bridge, and no node sees a client's bundle. The deliveries therefore wait until the clients show their own
// new certificates.
func (r *Rotation) usesNew(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	if err != nil {
		return nil, err
	}

	behind := slices.DeleteFunc(slices.Clone(all), r.hasNewCertificate)
	if len(behind) > 0 && !r.o.Force {
		clients, err := r.clientsWithOldFiles(all)
		open = append(open, clients...)
		if err != nil || len(open) > 0 { // a silent member may know of further clients
			return open, err
		}
	}
	return append(open, obstaclesOf(behind, func(m *authority.Member) string { return r.supplyCertificate(ctx, m) })...), nil
}

func (r *Rotation) hasNewCertificate(m *authority.Member) bool {
	return slices.Contains(m.Certificates.Issuers, r.files.NewIssuerSerial)
}

// clientsWithOldFiles returns the clients that must get their new files before the nodes change their certificates.
func (r *Rotation) clientsWithOldFiles(all []*authority.Member) ([]string, error) {
	connected, err := r.connectedClients(all)
	return append(r.clientsBehind(all, r.state.Old, max(r.o.Soak, certrules.RecentClient)), connected...), err
}

// lacksBridge returns an obstacle if applications are in use, and the old root cannot cross-sign the new one. A
// program can show its new certificate and still have only the old root in memory.
func (r *Rotation) lacksBridge(all []*authority.Member) []string {
	if r.o.Force || r.auto != nil || authority.HasRootKey(r.o.Dir) {
		return nil
	}

	var names []string
	for _, h := range api.LastHandshakes(authority.Statuses(all)...) {
		if isApplication(h.Identity) && h.Age() < certrules.RecentClient {
			names = append(names, certrules.Holder(h.Identity))
		}
	}
	for _, m := range all {
		for _, conn := range m.Connections {
			if isApplication(conn.Identity) {
				names = append(names, certrules.Holder(conn.Identity))
			}
		}
	}
	if len(names) == 0 {
		return nil
	}

	slices.Sort(names)
	return []string{fmt.Sprintf("%s is missing, and without it the rotation cuts off a client that does not reread bundle.crt (in use: %s): "+
		"put the key back, or begin with --force and restart each client with its new files", authority.RootKeyFile(r.o.Dir), strings.Join(slices.Compact(names), ", "))}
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
		if isApplication(h.Identity) && h.Root == root && (h.Age() < quiet || restarted) && !r.auto.hasKey(h.Key) {
			open = append(open, fmt.Sprintf("%.0f s, to see whether client %s still uses its old certificate: if it has several instances, give each the files from %s",
				quiet.Seconds(), certrules.Holder(h.Identity), r.o.Dir))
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
		conns, err = r.connections(all)
	}
	if err != nil {
		r.cleanSince = time.Time{}
		return nil, err
	}

	open = r.soaked(append(open, conns...))
	if r.cleanSince.IsZero() {
		return open, nil
	}
	// Short connections are rarely open when a node is asked, so the recent handshakes count too.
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
		return []string{"the time of --soak, which ends at " + end.UTC().Format(time.RFC3339)}
	}
	return nil
}

func (r *Rotation) trustsNewAlone(ctx context.Context) ([]string, error) {
	open, err := r.each(ctx, func(m *authority.Member) string {
		if m.Trusts(r.state.Old) || !m.Trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "still trusts the old root")
		}
		return ""
	})
	if err != nil || len(open) > 0 {
		return open, err
	}
	return r.startsFromConfiguredFiles(ctx)
}

// startsFromConfiguredFiles requires that every member could start on an empty data directory, which
// has none of its delivered files. An automatic certificate is stored elsewhere.
func (r *Rotation) startsFromConfiguredFiles(ctx context.Context) ([]string, error) {
	if r.auto != nil {
		return nil, nil
	}

	all, open, err := r.members(ctx)
	for _, m := range all {
		if r.delivers && time.Since(r.updateAsked[m.Node]) >= deliveryRetry {
			r.updateAsked[m.Node] = time.Now()
			_ = r.courier().UpdateConfigured(ctx, m) // If it fails, the files stay outdated, and are named below.
		}

		steps := r.courier().FilesToCopy(m)
		switch isUnknown := len(m.Certificates.Configured) == 0; {
		case isUnknown && r.o.Force:
			r.o.Notes.Notef("note: %s", steps[0])
		case isUnknown:
			open = append(open, steps[0]+", and go on with --force")
		default:
			open = append(open, steps...)
		}
	}
	return open, err
}

// usesOld requires that no member or client uses the new authority. It does not ask for the old one, because a stored
// rotation may have begun in the directory of another cluster.
func (r *Rotation) usesOld(ctx context.Context) ([]string, error) {
	all, open, err := r.members(ctx)
	open = append(open, obstaclesOf(all, func(m *authority.Member) string {
		if r.hasNewCertificate(m) {
			return r.supplyCertificate(ctx, m)
		}
		return ""
	})...)
	if err != nil || len(open) > 0 {
		return open, err
	}

	if open, err = r.connections(all); err != nil || len(open) > 0 || r.o.Force {
		return open, err
	}
	return r.clientsBehind(all, r.state.New, activeClient), nil
}

func (r *Rotation) trustsOldAlone(ctx context.Context) ([]string, error) {
	open, err := r.each(ctx, func(m *authority.Member) string {
		if m.Trusts(r.state.New) {
			return r.supplyBundle(ctx, m, "still trusts the new root")
		}
		return ""
	})
	if err != nil || len(open) > 0 {
		return open, err
	}
	return r.startsFromConfiguredFiles(ctx)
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

	// What the nodes have seen of a client overrides what the directory says.
	for _, h := range api.LastHandshakes(authority.Statuses(all)...) {
		unseen[certrules.Holder(h.Identity)] = h.OfClient() && !r.auto.hasKey(h.Key) && h.Root == r.state.Old && time.Now().Before(h.NotAfter)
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
