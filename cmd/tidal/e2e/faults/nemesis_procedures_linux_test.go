package faults_test

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	mrand "math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
)

// Parameters of the procedures.
const (
	stepPatience = 3 * time.Minute // for each step, since faults interrupt it
	stepRetry    = 300 * time.Millisecond
	bulkRows     = 48       // of 1 MiB: enough to lift a disk from fullLeft to 1.25 times the reserve
	fullLeft     = 60 << 20 // free bytes of a full disk; the reserve is 64 MiB
)

// procedure is a task from the manual. It runs beside the faults, which also hit the node that it works on, and it
// repeats each step until that succeeds. It returns the name of the variant that it chose.
type procedure func() (name string, err error)

// procedures returns one round of those that are available on this machine. The changes of members come in random order,
// and leave four to six members. The full disks come last, since they take longest.
func (k *nemesis) procedures() []procedure {
	all := []procedure{k.addNode, k.removeNode, k.replaceDisk}
	mrand.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	if k.Net != nil {
		all = append(all, k.fillAllDisks)
	}
	return all
}

// operate runs a whole round of procedures, and more until a time. It ends at the first that fails.
func (k *nemesis) operate(until time.Time) {
	for round := 0; ; round++ {
		for _, p := range k.procedures() {
			if round > 0 && time.Now().After(until) {
				return
			}
			began := time.Now()
			name, err := p()
			if err != nil {
				k.problem(fmt.Errorf("%s: %w", name, err))
				return
			}
			k.t.Logf("%s: %v", name, time.Since(began).Round(time.Second))
			k.locked(func() { k.count[name]++ })
		}
	}
}

// locked calls f while no fault begins or ends.
func (k *nemesis) locked(f func()) {
	k.schedule.Lock()
	defer k.schedule.Unlock()
	f()
}

// withNode waits until no fault has reserved a node, and keeps faults away while f runs.
func (k *nemesis) withNode(i int, f func(*rig.Node) error) error {
	for ; ; rig.Pause(20 * time.Millisecond) {
		k.schedule.Lock()
		if !k.busy[i] {
			defer k.schedule.Unlock()
			return f(k.Nodes[i])
		}
		k.schedule.Unlock()
	}
}

// members returns the nodes that should run, in random order.
func (k *nemesis) members() (who []int) {
	k.locked(func() { who = k.present() })
	return who
}

// pickMember prefers a founder that still has its first configuration.
func (k *nemesis) pickMember() int {
	who := k.members()
	return who[max(0, slices.IndexFunc(who, func(i int) bool { return !k.joined[i] }))]
}

// step repeats f until it succeeds.
func step(what string, f func() error) error {
	err := rig.Poll(stepPatience, func() error {
		err := f()
		if err != nil {
			rig.Pause(stepRetry)
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w", what, err)
	}
	return nil
}

// order repeats a command until it succeeds.
func (k *nemesis) order(line string) error {
	return step("tidal "+line, func() error {
		var at []*rig.Node
		for _, i := range k.members() {
			at = append(at, k.Nodes[i])
		}
		if code, out := k.Tidal(k.t, k.AsAdminAt(at, strings.Fields(line)...)...); code != 0 {
			return fmt.Errorf("exit %d: %s", code, out)
		}
		return nil
	})
}

// await repeats a request until it gets a status, and an answer with a text. i is the node; below 0, any member.
func (k *nemesis) await(i int, method, path, body string, status int, says string) error {
	return step(method+" "+path, func() error {
		at := i
		if at < 0 {
			at = k.members()[0]
		}
		a, err := k.Call(at, method, path, body, map[string]string{api.HeaderTimeout: "3s"})
		if err == nil && (a.Status != status || !strings.Contains(string(a.Body), says)) {
			err = fmt.Errorf("%s answers %.500s", k.Nodes[at].ID, a)
		}
		return err
	})
}

func (k *nemesis) awaitReady(i int) error {
	return k.await(i, http.MethodGet, "/health", "", http.StatusOK, "")
}

// takeOut kills a node, and keeps it down until putIn.
func (k *nemesis) takeOut(i int) error {
	return k.withNode(i, func(n *rig.Node) error {
		n.Kill()
		k.absent[i], k.leaving[i] = true, false
		return nil
	})
}

// putIn starts a node that is absent, and waits until it is ready.
func (k *nemesis) putIn(i int) error {
	k.locked(func() {
		k.Nodes[i].Start(k.t, k.Options.Faults)
		k.absent[i] = false
	})
	return k.awaitReady(i)
}

// wipe empties the data directory of an absent node, so that no power cut brings the data back.
func (k *nemesis) wipe(i int) error {
	dir := k.Data(k.Nodes[i].ID)
	files, err := filepath.Glob(filepath.Join(dir, "*"))
	for _, file := range files {
		err = errors.Join(err, os.RemoveAll(file))
	}
	if k.Net != nil {
		err = errors.Join(err, rig.Run("sync", "-f", dir))
	}
	return err
}

// addNode joins the spare node, or one that was removed.
func (k *nemesis) addNode() (string, error) {
	who := k.members()
	others := slices.DeleteFunc(mrand.Perm(len(k.Nodes)), func(i int) bool { return slices.Contains(who, i) })
	if err := k.Rekey(k.t.Context(), k.Nodes[others[0]]); err != nil { // A removal has revoked its key.
		return "a node joins", err
	}
	return "a node joins", k.join(others[0])
}

// join makes an absent node a member, with an empty disk.
func (k *nemesis) join(i int) error {
	var via []*rig.Node
	for _, member := range k.members() {
		via = append(via, k.Nodes[member])
	}
	k.joined[i] = true
	if err := errors.Join(k.wipe(i), k.ConfigureJoin(k.Nodes[i], via)); err != nil {
		return err
	}
	return k.putIn(i)
}

// removeNode removes a member while it runs, or after its death.
func (k *nemesis) removeNode() (string, error) {
	i := k.pickMember()
	if mrand.IntN(3) == 0 {
		return "a dead node is removed", errors.Join(k.takeOut(i), k.order(k.removal(i)+" --dead"))
	}
	return "a node is removed", k.removeRunning(i)
}

func (k *nemesis) removal(i int) string {
	return "node remove " + k.Nodes[i].ID + " --yes --timeout 20s"
}

func (k *nemesis) removeRunning(i int) error {
	k.locked(func() { k.leaving[i] = true })
	return errors.Join(k.order(k.removal(i)), k.takeOut(i))
}

// replaceDisk gives a member an empty disk, and leaves its configuration unchanged.
func (k *nemesis) replaceDisk() (string, error) {
	i, name := k.pickMember(), "a disk is replaced"
	if err := k.takeOut(i); err != nil {
		return name, err
	}
	if mrand.IntN(2) == 0 {
		name += ", after a start on the empty one"
		if err := k.startEmpty(i); err != nil {
			return name, err
		}
	}
	if err := k.order("node replace " + k.Nodes[i].ID + " --yes"); err != nil {
		return name, err
	}
	if err := k.wipe(i); err != nil {
		return name, err
	}
	if err := k.putIn(i); err != nil {
		return name, err
	}
	return name, k.awaitRepair(i)
}

// awaitRepair waits until a replaced node has seen each table at rest, since no other disk may be lost before that.
// Readiness does not prove it: a node does not wait for a table that has no owner.
func (k *nemesis) awaitRepair(i int) error {
	for _, table := range k.tables {
		err := step("repair of "+table.Name, func() error {
			var now api.Table
			a, err := k.Call(i, http.MethodGet, "/v1/tables/"+table.Name, "", nil)
			if err == nil && (a.Status != http.StatusOK || json.Unmarshal(a.Body, &now) != nil || now.Moving != "") {
				err = errors.New(a.String())
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// startEmpty runs a member for a moment on an empty disk that no operator has confirmed. It must not become ready.
func (k *nemesis) startEmpty(i int) error {
	if err := k.wipe(i); err != nil {
		return err
	}
	k.locked(func() { k.Nodes[i].Start(k.t, k.Options.Faults) })
	ready := rig.Poll(2*time.Second, func() error { return k.Health(i) }) == nil
	if err := k.takeOut(i); err != nil || !ready {
		return err
	}
	return fmt.Errorf("%s is ready on an empty disk", k.Nodes[i].ID)
}

// fillAllDisks fills every disk with a table and a file, until writes are refused. It then deletes the table's rows or
// drops it, which must end the refusals although the files stay.
func (k *nemesis) fillAllDisks() (string, error) {
	who, drop := k.members(), mrand.IntN(2) == 0
	name := map[bool]string{true: "all disks are full, and a table is dropped", false: "all disks are full, and rows are deleted"}[drop]
	k.fills++
	table := fmt.Sprintf("/v1/tables/bulk%d", k.fills)
	probe := "/v1/tables/" + k.tables[0].Name + "/rows/probe"
	steps := []func() error{
		func() error { return k.loadBulk(table, who) },
		func() error { return k.fillUntilRefused(who, probe) },
	}
	if drop {
		steps = append(steps, func() error { return k.dropTable(table) })
	} else {
		for row := range bulkRows {
			steps = append(steps, func() error {
				return k.await(-1, http.MethodDelete, fmt.Sprintf("%s/rows/%d", table, row), "", http.StatusNoContent, "")
			})
		}
	}
	for _, i := range who {
		steps = append(steps, func() error { return k.awaitReady(i) })
	}
	steps = append(steps, func() error { return k.await(-1, http.MethodPut, probe, "x", http.StatusNoContent, "") }, func() error { return k.dropTable(table) })
	var err error
	for _, f := range steps {
		if err = f(); err != nil {
			break
		}
	}
	for _, i := range who {
		err = errors.Join(err, k.withNode(i, func(n *rig.Node) error {
			files, globErr := filepath.Glob(filepath.Join(k.Data(n.ID), "other-data-*"))
			return errors.Join(globErr, rig.Run("rm", append(files, "-f")...), rig.Run("sync", "-f", k.Data(n.ID)))
		}))
	}
	return name, err
}

// loadBulk creates a table with a replica on every member, and waits until each has all its rows.
func (k *nemesis) loadBulk(table string, who []int) error {
	if err := k.order(fmt.Sprintf("tables create %s --no-history --replicas %d", filepath.Base(table), len(who))); err != nil {
		return err
	}
	value := make([]byte, api.MaxValue)
	for row := range bulkRows {
		rand.Read(value)
		if err := k.await(-1, http.MethodPut, fmt.Sprintf("%s/rows/%d", table, row), string(value), http.StatusNoContent, ""); err != nil {
			return err
		}
	}
	for _, i := range who {
		if err := k.await(i, http.MethodHead, fmt.Sprintf("%s/rows/%d?consistency=local", table, bulkRows-1), "", http.StatusOK, ""); err != nil {
			return err
		}
	}
	return nil
}

// fillUntilRefused fills the members' disks until a put is refused. A node may free space of its own after it was filled,
// so a put that succeeds starts another round.
func (k *nemesis) fillUntilRefused(who []int, probe string) error {
	attempts, filled := 0, false
	return step("PUT "+probe+" on full disks", func() error {
		if !filled {
			if err := k.fillDisks(who); err != nil {
				return err
			}
		}
		attempts++
		a, err := k.Call(who[attempts%len(who)], http.MethodPut, probe, "x", nil)
		filled = err != nil || a.Status != http.StatusNoContent
		if err == nil && (a.Status != http.StatusInsufficientStorage || !strings.Contains(string(a.Body), "disk-full")) {
			err = errors.New(a.String())
		}
		return err
	})
}

// fillDisks adds files to the members' disks until each has reported that it is full.
func (k *nemesis) fillDisks(who []int) error {
	return step("fill the disks", func() error {
		who = slices.DeleteFunc(slices.Clone(who), func(i int) bool {
			k.problem(k.withNode(i, func(n *rig.Node) error {
				dir := k.Data(n.ID)
				return errors.Join(fill(filepath.Join(dir, "other-data-"+rand.Text()), fullLeft), rig.Run("sync", "-f", dir))
			}))
			a, err := k.Call(i, http.MethodGet, "/health", "", nil)
			return err == nil && strings.Contains(string(a.Body), "disk-full")
		})
		if len(who) > 0 {
			return fmt.Errorf("%s does not report a full disk", k.Nodes[who[0]].ID)
		}
		return nil
	})
}

func (k *nemesis) dropTable(path string) error {
	return step("DELETE "+path, func() error {
		a, err := k.Call(k.members()[0], http.MethodDelete, path, "", nil)
		if err == nil && a.Status/100 != 2 && a.Status != http.StatusNotFound {
			err = errors.New(a.String())
		}
		return err
	})
}

// oneCluster checks that all members belong to the cluster that the run began with and agree on its members, and that
// each serves a table that is created now.
func (k *nemesis) oneCluster() error {
	who := k.members()
	var want []string
	for _, i := range who {
		want = append(want, k.Nodes[i].ID)
	}
	slices.Sort(want)
	if err := k.order("tables create last"); err != nil {
		return err
	}
	var all error
	for _, i := range who {
		id := k.Nodes[i].ID
		all = errors.Join(all, rig.Poll(30*time.Second, func() error {
			s, err := k.status(i)
			if err != nil {
				return err
			}
			var got []string
			for _, m := range s.Members {
				got = append(got, m.Node)
			}
			slices.Sort(got)
			if s.ClusterID != k.clusterID || !slices.Equal(got, want) {
				return fmt.Errorf("%s is in cluster %s of %v, want %s of %v", id, s.ClusterID, got, k.clusterID, want)
			}
			row := "/v1/tables/last/rows/" + id
			put, err := k.Call(i, http.MethodPut, row, id, nil)
			read, err2 := k.Call(i, http.MethodGet, row, "", nil)
			if err != nil || err2 != nil || put.Status != http.StatusNoContent || string(read.Body) != id {
				return errors.Join(fmt.Errorf("%s does not serve a new table: PUT %s, GET %s", id, put, read), err, err2)
			}
			return nil
		}))
	}
	return all
}

func (k *nemesis) status(i int) (s api.Status, err error) {
	a, err := k.Call(i, http.MethodGet, "/cluster/status", "", nil)
	if err != nil {
		return s, err
	}
	if a.Status != http.StatusOK {
		return s, fmt.Errorf("the status of %s: %s", k.Nodes[i].ID, a)
	}
	return s, json.Unmarshal(a.Body, &s)
}
