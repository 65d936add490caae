//go:build unix

package backup_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/backup/archive"
	"tidal/node/backup/bucket"
)

const (
	episodes = 3
	// maxAge is above the interval of an idle archiver's segments, and its wait for a silent cluster.
	maxAge = 2 * time.Minute
)

func tableNames() []string { return []string{"t0", "t1", "t2", "t3", "t4"} }

func pick[T any](w *world, from ...T) T { return from[w.random.IntN(len(from))] }

// trial draws what happens to a world, and checks the archive after every few steps.
type trial struct {
	*world

	values int
	// hidden means that a fault shows only to a reader of all objects, so that verify stands in for status.
	hidden bool
	// mute means that the archiver cannot tell the cause: it is dead, or all its clocks agree on a wrong time.
	mute    bool
	damaged bool // earlier moments may be lost
	moments []time.Time

	wentBack bool     // so that loss may be reported
	vanished []string // runs whose loss must be reported
}

// A fault begins when it is called, and returns its end.
type fault func(*trial) (end func())

func TestHealthyArchiveRestoresWithinItsAgeAndUnhealthyOneNamesTheCause(t *testing.T) {
	tier.SkipBelow(t, tier.Smoke)
	t.Parallel()
	for seed := range tier.Seeds(t, 2, 20, 1000) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			random := rand.New(rand.NewPCG(seed, 0))
			inWorld(t, 1+2*random.IntN(2), func(w *world) {
				w.random = random
				w.options.BaseEvery = pick(w, 2*time.Minute, 5*time.Minute)
				w.options.Keep = 3 * time.Minute
				(&trial{world: w}).run()
			})
		})
	}
}

func (t *trial) run() {
	t.create("t0", api.TableSettings{History: "manual"})
	t.create("t1", api.TableSettings{})
	t.archive()
	t.work(2)
	places := [][]fault{ // an episode has at most one fault in each
		{(*trial).loseNodes, (*trial).loseNodes, (*trial).goBack, (*trial).goBack, (*trial).loseNetwork, (*trial).recoverFromDisks},
		{(*trial).jump},
		{(*trial).failRequests, (*trial).damageObject, (*trial).fillBucket, (*trial).deleteRuns},
		{(*trial).restart, (*trial).pause, (*trial).stopDuringOutage},
	}
	for range episodes {
		var ends []func()
		for _, place := range slices.Sorted(slices.Values(t.random.Perm(len(places))[:pick(t.world, 1, 2, 2, 3)])) {
			ends = append(ends, pick(t.world, places[place]...)(t))
			t.work(t.random.IntN(2))
		}
		t.work(pick(t.world, 0, 1, 3, 10))
		t.random.Shuffle(len(ends), func(i, j int) { ends[i], ends[j] = ends[j], ends[i] })
		for _, end := range ends {
			t.notef("a fault ends")
			end()
			t.work(t.random.IntN(2))
		}
		t.awaitHealth()
	}
	earlier := t.store.frozen()
	t.putNew("t0", "a")
	t.act()
	t.check(t.stopArchiver(false))
	t.expectCurrent()
	t.restoreBesideApplications(earlier)
}

func (t *trial) work(steps int) {
	for range steps {
		for range t.random.IntN(5) {
			t.act()
		}
		t.pass(time.Duration(t.random.IntN(25_000)) * time.Millisecond)
		t.checkRule()
	}
}

// act makes one change, if the cluster can take it.
func (t *trial) act() {
	down := len(slices.DeleteFunc(slices.Clone(t.machines), func(m *machine) bool { return m.stop != nil }))
	name, key := pick(t.world, tableNames()...), pick(t.world, "a", "b", "c", "d")
	replicas := 0
	if name > "t2" {
		replicas = 1
	}
	rows, exists := t.model.tables[name]
	switch draw := t.random.IntN(20); {
	case 2*down > len(t.machines), down > 0 && (replicas == 1 || !exists):
	case !exists:
		t.create(name, api.TableSettings{Replicas: replicas, History: pick[api.History](t.world, "", "manual")})
	case draw == 0 && name != "t0":
		t.drop(name)
	case draw == 1:
		t.changeSettings()
	case draw == 2 && t.model.settings[name].history != "":
		t.compact(name)
	case draw >= 15 && down == 0:
		t.changeTableSetting(name)
	case t.model.settings[name].readOnly:
	case draw < 7 && rows[key] != "":
		t.remove(name, key)
	default:
		t.putNew(name, key)
	}
}

func (t *trial) changeTableSetting(name string) {
	s := t.model.settings[name]
	t.values++
	t.change(func() {
		var err error
		switch t.random.IntN(5) {
		case 0:
			s.history = pick[api.History](t.world, "manual", "5h", "7h")
			_, err = t.cl.SetHistory(t.Context(), name, s.history)
		case 1:
			s.replicas = cmp.Or(s.replicas, len(t.machines)) // in place of the default, so that no replica moves
			err = t.cl.SetReplicas(t.Context(), name, s.replicas)
		case 2:
			s.readOnly = !s.readOnly && name != "t0" // the trial needs one table that takes writes
			_, err = t.cl.SetReadOnly(t.Context(), name, s.readOnly)
		case 3:
			n := t.values
			s.limits = api.TableLimits{TxnOps: 200 + n, RequestBytes: 2<<20 + n, Size: 1<<30 + n, Writes: 9000 + n, Reads: 8000 + n, Keep: n}
			_, err = t.cl.SetLimits(t.Context(), name, s.limits.Change())
		default:
			s.zones = pick[api.Zones](t.world, "", "east", "west,east")
			_, err = t.cl.SetPreferredZones(t.Context(), name, s.zones)
		}
		t.notef("table %s has the settings %+v", name, s)
		t.check(err)
		t.model.settings[name] = s
	})
}

func (t *trial) putNew(table, key string) {
	t.values++
	t.put(table, key, fmt.Sprint(t.values))
}

func (t *trial) checkRule() {
	store := t.store.frozen()
	status := t.statusOf(store, t.hidden)
	t.notef("status: %+v", status.Verdict)
	if status.Fault != "" {
		return
	}
	if time.Since(status.Stored) > maxAge && status.Cause == "" && !t.mute {
		if own := t.archiver.Health(); own.Cause == "" && own.Fault == "" {
			t.Fatalf("the archive is %s old, and nothing names the cause", time.Since(status.Stored))
		}
	}
	got, err := t.restore(store, time.Time{})
	if err != nil && len(store.faults) == 0 {
		t.Fatalf("the archive is healthy, and its restore fails: %v", err)
	}
	if err != nil { // a request fails that only the restore sends
		return
	}
	for _, item := range append(tableNames(), settingsItem) {
		if !t.model.had(item, got.items[item], status.Stored.Add(-precision), time.Now()) || time.Until(status.Stored) > time.Second {
			t.Fatalf("run %s restores %s as %q, which it has not been since %s", got.Run, item, got.items[item], status.Stored)
		}
	}
	t.checkAges(got, time.Now())
}

// checkAges checks that each table is as the restore says, and has nothing from after a time.
func (t *trial) checkAges(got restored, until time.Time) {
	for _, table := range got.Tables {
		if !t.model.had(table.Name, got.items[table.Name], table.AsOf.Add(-precision), until) && (table.Stale == "" || table.AsOf.Before(until)) {
			t.Fatalf("run %s restores %s as %q, which it was not between %s and %s", got.Run, table.Name, got.items[table.Name], table.AsOf, until)
		}
	}
}

func (t *trial) awaitHealth() {
	t.notef("all faults have ended")
	ended := time.Now().Add(precision)
	t.await("health", 15*time.Minute, func() bool {
		t.checkRule()
		for _, v := range []archive.Verdict{t.archiver.Health().Verdict, t.status().Verdict, t.statusOf(t.store.frozen(), t.hidden).Verdict} {
			if v.Fault != "" || v.Stored.Before(ended) {
				t.putNew("t0", "e") // an idle archiver would take a minute
				return false
			}
		}
		return true
	})
	t.hidden = false
	t.mute = false
	t.work(1)
	t.moments = append(t.moments, time.Now())
	t.putNew("t0", "e")
	t.pass(2*t.options.Every + precision)
	t.expectCurrent()
	t.checkMoments()
	t.checkLosses()
}

// checkLosses checks that deleted runs are reported until they are acknowledged, and pruned ones never.
func (t *trial) checkLosses() {
	for _, run := range t.vanished {
		t.await("the loss of run "+run, 2*time.Minute, func() bool {
			reported := slices.Contains(t.status().Losses, archive.Incident{Kind: archive.IncidentVanished, Run: run})
			return reported && t.archiver.Health().Losses > 0
		})
	}
	t.vanished = nil
	for _, loss := range t.status().Losses {
		possible := map[archive.IncidentKind]bool{archive.IncidentVanished: t.damaged, archive.IncidentWentBack: t.wentBack}
		if !possible[loss.Kind] {
			t.Fatalf("a false alarm: %s", loss)
		}
	}
	t.acknowledgeLosses()
}

// checkSettings checks the settings of the tables at a moment at which the archive was healthy.
func (t *trial) checkSettings(got restored, at time.Time) {
	for _, table := range got.Tables {
		item := settingsOf(table.Name)
		if table.Stale == "" && !t.model.had(item, got.items[item], at.Add(-2*t.options.Every-precision), at.Add(precision)) {
			t.Fatalf("table %s did not have the settings %s at %s", table.Name, got.items[item], at)
		}
	}
}

// checkMoments restores the healthy moments that pruning must have spared, and any other moments that the archive has.
func (t *trial) checkMoments() {
	for i, at := range append(slices.Clone(t.moments), t.recentMoment(), t.recentMoment(), t.recentMoment()) {
		got, err := t.restore(t.store.frozen(), at)
		if err == nil && i < len(t.moments) {
			t.checkSettings(got, at)
		}
		if err == nil {
			t.checkAges(got, at)
		} else if i < len(t.moments) && time.Since(at) < t.options.Keep && !t.damaged {
			t.Fatalf("the moment %s: %v", at, err)
		}
	}
}

func (t *trial) recentMoment() time.Time {
	return time.Now().Add(-time.Duration(t.random.Int64N(int64(t.options.Keep))))
}

// loseNodes costs some tables their quorum, or the whole cluster.
func (t *trial) loseNodes() func() {
	first, second := pick(t.world, t.machines...), pick(t.world, t.machines...)
	second = pick(t.world, first, second)
	t.notef("nodes %s and %s stop", first.id, second.id)
	t.stopNodes(first, second)
	t.pass(10 * time.Second)
	return t.startNodes
}

// goBack lets the table reach its former position unseen, in some trials.
func (t *trial) goBack() func() {
	t.notef("snapshots are taken")
	putBack := t.takeSnapshots()
	t.putNew("t0", "undone")
	t.work(1)
	return func() {
		defer t.cutArchiverOff()()
		putBack()
		t.wentBack = true
		for range t.random.IntN(4) {
			t.putNew("t0", "instead")
			t.act()
		}
	}
}

func (t *trial) loseNetwork() func() {
	t.notef("the archiver is cut off")
	return t.cutArchiverOff()
}

// recoverFromDisks follows the manual, which gives the recovered cluster another prefix.
func (t *trial) recoverFromDisks() func() {
	t.notef("the cluster is recovered")
	t.recoverCluster()
	t.await("the archiver's end", time.Minute, func() bool { return len(t.archiver.ended) > 0 })
	if status := t.status(); !strings.Contains(status.Cause, "another cluster") {
		t.Fatalf("after a recovery: %+v", status.Verdict)
	}
	t.checkRule()
	t.stopArchiver(false)
	t.store = newFaultyStore()
	t.moments = nil
	t.change(func() {
		for name, s := range t.model.settings {
			s.replicas = 0 // a recovery gives each table the default
			t.model.settings[name] = s
		}
	})
	t.archive()
	return func() {}
}

func (t *trial) jump() func() {
	off := pick(t.world, 30*day, 3*time.Hour, -3*time.Hour, -30*day)
	clocks := pick(t.world, skew{nodes: off}, skew{archiver: off}, skew{nodes: off, archiver: off})
	t.mute = t.mute || (off < 0 && clocks.nodes != 0)
	t.setClocks(clocks.nodes, clocks.archiver)
	return func() { t.setClocks(0, 0) }
}

func (t *trial) failRequests() func() {
	r := request{verb: pick(t.world, "", "put", "put", "get", "list", "delete"), kind: pick(t.world, append(objectKinds(), "")...)}
	if r.verb == "list" {
		r.kind = ""
	}
	err := pick(t.world, errDown, errAnswerLost, bucket.ErrRefused)
	t.notef("the requests %+v get: %v", r, err)
	t.hidden = t.hidden || r.verb == "" || r.verb == "get"
	return t.store.fail(r, err)
}

func (t *trial) damageObject() func() {
	kind, how := pick(t.world, objectKinds()...), pick(t.world, damages()...)
	if names := t.store.names(kind); len(names) > 0 {
		name := pick(t.world, names[:min(3, len(names))]...)
		t.notef("%s is %s", name, how)
		t.store.damage(name, how)
		t.damaged = true
		t.hidden = how == "changed" || (how == "truncated" && kind == "0")
	}
	return func() {}
}

func (t *trial) fillBucket() func() {
	free := pick(t.world, 1, 600, 3000)
	t.notef("the bucket has room for %d more bytes", free)
	return t.store.fill(free)
}

// deleteRuns deletes the newest run or the whole archive. Only the archiver's memory knows them then,
// so the loss must be reported if that archiver gets the time, and the clocks do not make them look old.
func (t *trial) deleteRuns() func() {
	newest := path.Base(path.Dir(t.store.names("000000001")[0]))
	deleted := pick(t.world, newest, "/")
	t.notef("all objects with %s in their names are deleted", deleted)
	t.store.deleteAll(deleted)
	t.damaged = true
	if clocks := t.skewAt(time.Now()); clocks.nodes == 0 && clocks.archiver == 0 {
		t.vanished = append(t.vanished, newest)
	}
	t.pass(time.Minute + precision)
	return func() {}
}

// stop checks that an archiver that ends without an error has stored everything.
func (t *trial) stop(kill bool) {
	if err := t.stopArchiver(kill); err != nil || kill {
		return
	}
	got, err := t.restore(t.store.frozen(), time.Time{})
	if err == nil && !t.damaged && !maps.Equal(got.items, t.model.items()) {
		t.Fatalf("the stop has succeeded with\n%v, and the cluster has\n%v", got.items, t.model.items())
	}
}

func (t *trial) stopDuringOutage() func() {
	outage := pick(t.world, 5*time.Second, 12*time.Second, 30*time.Second)
	t.notef("the bucket takes no segment for %s", outage)
	time.AfterFunc(outage, t.store.fail(request{"put", "00"}, errDown))
	t.act()
	t.stop(false)
	t.mute = true
	t.startArchiver()
	return func() { t.pass(outage) }
}

func (t *trial) restart() func() {
	t.stop(pick(t.world, true, false))
	t.startArchiver()
	return func() {}
}

func (t *trial) pause() func() {
	t.stop(pick(t.world, true, false))
	t.mute = true
	return t.startArchiver
}
