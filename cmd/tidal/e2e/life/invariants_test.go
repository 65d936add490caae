//go:build unix

package life_test

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/client"
)

// The row that every client reads.
const (
	table  = "t"
	rowKey = "k"
)

// checkWhole checks what must hold after each step.
func (w *world) checkWhole() {
	w.t.Helper()
	w.checkRevoked()
	cl, _ := w.admin()
	defer cl.Close()
	w.await("the cluster does not serve its admin", func() error { return w.serves(cl) })
	registry := must(cl.Registry(w.t.Context()))
	if !slices.ContainsFunc(registry.Issuers, func(i api.Issuer) bool { return i.State == api.IssuerActive }) {
		w.t.Fatalf("no issuer is left: %v", registry.Issuers)
	}
	for _, a := range w.apps {
		for _, m := range w.machines {
			if err := a.read(m); err != nil {
				w.t.Fatalf("client %s is not served by node %s: %v", a.name, m.id, err)
			}
		}
	}
}

// serves returns an error unless every member serves, and a write succeeds.
func (w *world) serves(cl *client.Client) error {
	overview, err := cl.Overview(w.t.Context(), api.TableQuery{})
	if err != nil {
		return err
	}
	if len(overview.Members) != len(w.machines) {
		return fmt.Errorf("it has %d members, not %d", len(overview.Members), len(w.machines))
	}
	for _, m := range overview.Members {
		if m.State != api.MemberServing || m.Local == nil || m.Local.Renewal == nil {
			return fmt.Errorf("node %s is %s: %s %s", m.Node, m.State, m.Why, m.Error)
		}
	}
	_, err = cl.Put(w.t.Context(), table, rowKey, []byte(time.Now().String()), client.WriteOptions{})
	return err
}

// checkRevoked tries each revoked key at a node that runs.
func (w *world) checkRevoked() {
	w.t.Helper()
	for _, k := range w.revoked {
		if m := pick(w, w.machines); k.getsIn(m) {
			w.t.Fatalf("a revoked key gets in at node %s: %s", m.id, k.what)
		}
	}
}

// keepOut adds keys that a command has just revoked, and tries them at once at every node.
func (w *world) keepOut(keys ...*revokedKey) {
	w.t.Helper()
	for _, k := range keys {
		for _, m := range w.machines {
			if k.getsIn(m) {
				w.t.Fatalf("a revoked key gets in at node %s when the command returns: %s", m.id, k.what)
			}
		}
	}
	w.revoked = append(w.revoked, keys...)
}

// certificateState describes what a refused command must not change. It leaves out what changes with time.
func (w *world) certificateState() string {
	cl, _ := w.admin()
	defer cl.Close()
	registry := must(cl.Registry(w.t.Context()))
	state := fmt.Sprint(must(registry.Trust.Decode()).Number)
	for _, i := range registry.Issuers {
		if i.State != api.IssuerRetired {
			state += " " + i.Key
		}
	}
	for _, e := range registry.Enrolled {
		state += " " + e.Key
	}
	return state
}

// try runs a command that the cluster may refuse, and reports whether it has succeeded.
func (w *world) try(args ...string) (outcome, bool) {
	w.t.Helper()
	before := w.certificateState()
	o := w.tidal(args...)
	switch {
	case o.err == nil:
		return o, true
	case !o.refused():
		w.t.Fatalf("tidal %s: %s", args, o.said)
	case w.certificateState() != before:
		w.t.Fatalf("tidal %s is refused after a change: %s", args, o.said)
	}
	return o, false
}

// awaitDown waits until the cluster has noticed that a node has stopped.
func (w *world) awaitDown(m *machine) {
	w.t.Helper()
	cl, _ := w.admin()
	defer cl.Close()
	w.await("node "+m.id+" is not down", func() error {
		s, err := cl.FreshStatus(w.t.Context())
		if slices.ContainsFunc(s.Members, func(member api.Member) bool { return member.Node == m.id && member.Live }) {
			return errors.New("it has its lease")
		}
		return err
	})
}
