package cluster_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/internal/disk/identity"
	"tidal/node/internal/disk/store"
	"tidal/node/internal/format/wire"
)

// refused returns the reason for a refusal if both nodes report it, or "".
func (b *harness) refused(node, by string) string {
	b.Helper()
	for _, mine := range b.at(node).cluster.Status().Refusals {
		for _, theirs := range b.at(by).cluster.Status().Refusals {
			if mine.By == by && theirs.Node == node && theirs.Reason == mine.Reason && theirs.Incarnation == b.at(node).who.Incarnation {
				return mine.Reason + ": " + mine.Hint
			}
		}
	}
	return ""
}

// refuses waits until both sides report a refusal, and checks that the refused node gets no lease
// and reaches no peer.
func (b *harness) refuses(node string, reason string, others ...string) {
	b.Helper()
	by := ""
	b.within(10*time.Second, node+" is refused: "+reason, func() bool {
		for _, other := range others {
			if strings.Contains(b.refused(node, other), reason) {
				by = other
			}
		}
		return by != ""
	})
	if why := b.refused(node, by); !strings.Contains(why, "`tidal node replace "+node+"`") {
		b.Errorf("%s refuses %s, and names no remedy: %s", by, node, why)
	}
	run := b.at(node)
	b.within(time.Second, node+" takes no part", func() bool { return run.cluster.Gate.Fence() != nil })
	b.never(8*time.Second, node+" has a lease", run.cluster.Lease.Held)
	if len(run.cluster.Gate.RefusedBy()) == 0 {
		b.Errorf("%s does not say that it is refused", node)
	}
}

// This test restores an old state of a disk. Peers refuse it, based on their own records or the
// metadata, and the node rejoins with an empty disk.
func TestOlderDiskStateIsRefused(t *testing.T) {
	for _, test := range []struct {
		name   string
		forget bool // restart the peers, so that they rely on the metadata
		runs   int  // runs after the saved state
		want   string
	}{
		{"of the same run", false, 0, "is older than the one that r"},
		{"of the run before", false, 1, "with the same start number: it is a copy of that one, or an older state"},
		{"of long before", false, 2, "is older than the one that r"},
		{"of the same run, after the others started anew", true, 0, "is older than the one that r"},
		{"of the run before, after the others started anew", true, 1, "with the same start number"},
		{"of long before, after the others started anew", true, 2, "is older than the one that r"},
	} {
		t.Run(test.name, func(t *testing.T) {
			inBubble(t, func(b *harness) {
				b.up()
				b.create(3)
				b.put("t1", "early")
				old := b.nodes["b"].fs.CrashClone(vfs.CrashCloneCfg{})
				for range test.runs {
					b.nodes["b"].kill()
					b.nodes["b"].start()
					b.leased("b")
				}
				for i := range 5 {
					b.put("t1", fmt.Sprint("later ", i))
				}
				b.within(5*time.Second, "b has heard", func() bool { return b.at("b").has("t1", "later 4") })
				<-time.After(300 * time.Millisecond) // and its heartbeats were heard
				last := b.at("b").who.Incarnation
				b.nodes["b"].kill()
				newest := b.nodes["b"].fs
				if test.forget {
					b.within(10*time.Second, "what b told last is noted", func() bool {
						v := b.at("a").cluster.View()
						s, _ := v.Seen("b")
						_, leased := v.Lease("b")
						return !leased && s.Incarnation == last && s.Pass > 0
					})
					for _, id := range []string{"a", "c"} {
						b.nodes[id].kill()
						b.nodes[id].start()
					}
					b.leased("a", "c")
				}
				b.nodes["b"].fs = old
				b.nodes["b"].start()
				b.refuses("b", test.want, "a", "c")
				b.nodes["b"].kill()

				// Its newest state is let in.
				b.nodes["b"].fs = newest
				b.nodes["b"].start()
				b.leased("b")
				b.within(10*time.Second, "b is caught up", func() bool { return len(b.at("b").reasons()) == 0 })

				// So is an empty disk, once its own is given up.
				b.nodes["b"].kill()
				b.within(10*time.Second, "the lease of b runs out", func() bool { return !b.at("a").holds("b") })
				b.check(b.at("a").admin.ReplaceNode(b.Context(), "b"))
				b.nodes["b"].wipe()
				b.nodes["b"].start()
				b.leased("b")
				b.within(20*time.Second, "b has the rows again", func() bool { return b.at("b").has("t1", "later 4") })
			})
		})
	}
}

// Peers record a pass that came only with raft acknowledgements, not in a heartbeat.
func TestPeersRecordPassOfLastAcknowledgement(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.create(3)
		b.within(time.Minute, "a owns a table", func() bool { return b.owned("a") == 1 })
		follows := "" // a table of which b acknowledges entries
		for _, name := range []string{"t0", "t1", "t2"} {
			if t, err := b.at("a").admin.Table(b.Context(), name); err == nil && t.Owner == "a" {
				follows = name
			}
		}
		b.put(follows, "early")
		b.quiet("a", "b", "c")
		old := b.nodes["b"].fs.CrashClone(vfs.CrashCloneCfg{})
		// From now on b sends no heartbeats, and the rest.
		b.nodes["b"].mute.Store(true)
		b.put(follows, "late")
		b.within(time.Second, "b has the row", func() bool { return b.at("b").has(follows, "late") })
		b.nodes["b"].mute.Store(false)
		b.nodes["b"].kill()
		b.nodes["b"].fs = old
		b.nodes["b"].start()
		// One that knows it is enough.
		b.refuses("b", "is older than the one that r", "a", "c")
	})
}

// An older disk can get its lease from a member that has missed its last passes. The metadata then names the new
// incarnation, which must not overrule the record of a member that knows better.
func TestOlderDiskIsRefusedAfterTheMetadataNamesItsIncarnation(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		leader := b.metaLeader()
		others := slices.DeleteFunc(slices.Clone(b.ids), func(id string) bool { return id == leader })
		restored := others[0]
		witness := others[1]

		// Only the witness has heard of a pass that the disk lacks.
		former := b.at(restored).who.Incarnation
		b.within(5*time.Second, "the witness hears "+restored, func() bool {
			heard, _ := network{b.at(witness)}.Heard(restored)
			return heard == former
		})
		b.block(func(from, to string, _ wire.Method) bool { return from != leader && to != leader && from != to })
		b.at(witness).cluster.Roster.NotePass(former, b.at(restored).host.Synced()+100)
		b.nodes[restored].kill()
		b.nodes[restored].start()

		b.within(20*time.Second, "the witness reads of the new incarnation", func() bool {
			member, _ := b.at(witness).cluster.View().Member(restored)
			return member.Last == b.at(restored).who.Incarnation
		})
		b.block(nil)

		b.within(10*time.Second, "the witness refuses "+restored, func() bool {
			return strings.Contains(b.refused(restored, witness), "is older than the one that r")
		})
		b.within(time.Second, restored+" takes no part", func() bool { return b.at(restored).cluster.Gate.Fence() != nil })
	})
}

// TestStalePassIsIgnored: reports from an earlier incarnation, or of an older pass, do not change
// the recorded progress.
func TestStalePassIsIgnored(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.up()
		b.within(5*time.Second, "a has heard of a pass of b", func() bool {
			h := b.at("b").cluster.Gate.Hello(wire.ConnRaft)
			h.Incarnation.Start, h.Pass = h.Incarnation.Start+1, 1
			return b.at("a").cluster.Gate.Admit(h) != nil
		})
		was := b.at("b").who.Incarnation
		b.nodes["b"].kill()
		b.nodes["b"].start()
		b.leased("b")
		b.within(5*time.Second, "a hears the new run", func() bool {
			inc, _ := network{b.at("a")}.Heard("b")
			return inc == b.at("b").who.Incarnation
		})
		b.at("a").cluster.Roster.NotePass(was, 1<<40) // of the run that is over
		b.at("a").cluster.Roster.NotePass(b.at("b").who.Incarnation, 0)
		b.nodes["b"].kill()
		b.nodes["b"].start()
		b.leased("b")
	})
}

// putBack crashes all nodes at once, and restarts b on an older disk that lacks entries it has acknowledged.
func (b *harness) putBack() {
	b.Helper()
	b.up()
	b.create(3)
	b.put("t1", "early")
	b.quiet("a", "b", "c")
	old := b.nodes["b"].fs.CrashClone(vfs.CrashCloneCfg{})
	b.nodes["c"].kill() // or a and c may do without what b acknowledges
	for i := range 5 {
		b.put("t1", fmt.Sprint("later ", i))
	}
	b.within(5*time.Second, "b has heard", func() bool { return b.at("b").has("t1", "later 4") })
	b.nodes["a"].kill()
	b.nodes["b"].kill()
	b.nodes["b"].fs = old
	b.start(b.ids...)
}

// After a crash of all nodes the metadata lacks the latest progress, but each node
// has stored that of its peers.
func TestPeerProgressSurvivesCrashOfAllNodes(t *testing.T) {
	inBubble(t, func(b *harness) {
		b.putBack()
		b.leased("a", "c")
		b.refuses("b", "is older than the one that r", "a", "c")
		// Each start raises the counters, which would eventually hide the rollback.
		b.nodes["b"].kill()
		db, err := store.Open("db", store.Options{FS: b.nodes["b"].fs})
		b.check(err)
		defer func() { b.check(db.Close()) }()
		who, err := identity.Load(db, "prod", "b", api.DiskID{}, 1)
		if e := new(api.Error); !errors.As(err, &e) || e.Code != api.CodeWrongDisk || !strings.Contains(e.Message, "node b takes no part in the cluster: ") ||
			!strings.Contains(e.Message, "is older than the one that r") || !strings.Contains(e.Hint, "`tidal node replace b`") {
			t.Errorf("the disk starts again as %+v, %v", who, err)
		}
	})
}

func TestAdmitOlderDefectLetsOutdatedDiskIn(t *testing.T) {
	tier.SkipWithoutFaults(t)
	inBubble(t, func(b *harness) {
		for _, n := range b.nodes {
			n.lenient = true
		}
		b.putBack()
		b.leased("b") // Node a may find that the cluster has lost its writes.
	})
}
