package commands_test

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/node/client"
)

func (r *recipes) config() {
	r.write(api.Change{Key: "config/a", Value: []byte("1")}, api.Change{Key: "other"})
	watcher := r.start("config")
	watcher.Prints(r.t, `{"config/a":"1"}`)
	r.c.Nodes[0].Kill()
	r.c.StartAll(r.t)
	r.write(api.Change{Key: "config/a", Delete: true}, api.Change{Key: "config/b", Value: []byte("2")})
	watcher.Prints(r.t, `{"config/a":"1"}`+"\n"+`{"config/b":"2"}`)
	r.stop(watcher)
}

func (r *recipes) leader() {
	first := r.start("leader", "first")
	r.await("schedule", "planned by first")
	second := r.start("leader", "second")
	awaitWaiters(r.t, r.cl, "leader", 1)
	r.c.Admin(r.t, 9, "lock app leader --no-wait -- true", `held by "first"`)
	r.await("schedule", "planned by first")
	r.stop(first)
	r.await("schedule", "planned by second")
	r.stop(second)
}

func (r *recipes) session() {
	member := r.start("session", "ada")
	r.await("members/ada", "up")
	r.stop(member)
	r.await("members/ada", "")
	r.await("logins/ada", "token")
	r.c.Admin(r.t, 0, "leases list app", "30m0s")
}

func (r *recipes) queue() {
	// A crashed worker has left a claim.
	r.c.Admin(r.t, 0, "rows put app queue/claims/0 crashed --ttl 2s")
	workers := []*rig.Background{r.start("worker"), r.start("worker")}
	const jobs = 10
	for i := range jobs {
		r.write(api.Change{Key: fmt.Sprint("queue/jobs/", i), Value: fmt.Append(nil, "job ", i)})
	}
	for i := range jobs {
		r.await(fmt.Sprint("results/", i), fmt.Sprint("JOB ", i))
	}
	got, err := r.cl.Txn(r.t.Context(), "app", api.Txn{Then: []api.Operation{{Prefix: "results/", Get: true}, {Prefix: "queue/", Get: true}}}, client.BatchOptions{})
	if err != nil || len(got.Results[1].Rows) > 0 || slices.ContainsFunc(got.Results[0].Rows, func(row api.HistoryRow) bool { return row.Version != row.Created }) {
		r.t.Errorf("a result was written twice, or the queue is not empty: %+v, %v", got, err)
	}
	for _, w := range workers {
		if out := w.Output(); out != "" {
			r.t.Errorf("a worker printed %s", out)
		}
	}
}

func (r *recipes) longOutage() {
	watcher := r.watcher()
	r.gate.cut(hangUp)
	r.outwait(client.DefaultTimeout + 3*time.Second)
	r.gate.heal()
	r.stillWatches(watcher)
}

func (r *recipes) changeBeforeWatch() {
	r.gate.on("/changes", hangUp)
	watcher := r.start("config")
	watcher.Prints(r.t, "{}")
	r.put("config/a", "1")
	r.gate.heal()
	r.stillWatches(watcher)
}

func (r *recipes) compactedWatch() {
	watcher := r.watcher()
	r.gate.cut(hangUp)
	r.remove("config/a")
	r.put("config/b", "2")
	r.compact()
	r.gate.heal()
	watcher.Prints(r.t, `{"config/a":"1"}`+"\n"+`{"config/b":"2"}`)
}

// compactedLine ends watches as a proxy does that has followed another cluster.
func (r *recipes) compactedLine() {
	r.gate.on("/changes", func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintln(w, `{"error":{"code":"compacted","detail":"the cluster was restored"}}`)
	})
	r.start("config").Prints(r.t, "{}\n{}")
}

// putMany writes rows that fill more than a page.
func (r *recipes) putMany(prefix string) {
	var changes []api.Change
	for i := range 1001 {
		changes = append(changes, api.Change{Key: fmt.Sprint(prefix, i)})
	}
	r.write(changes...)
}

func (r *recipes) binaryKeys() {
	r.putMany("config/\xfe")
	r.put("config/\xff", "last")
	watcher := r.start("config")
	watcher.Prints(r.t, `"last"}`)
	if n := strings.Count(watcher.Output(), "config/"); n != 1002 {
		r.t.Errorf("the configuration has %d keys, want 1002", n)
	}
	r.start("worker")
	r.put("queue/jobs/\xff", "café")
	r.await("results/\xff", "CAFÉ")
}

func (r *recipes) order() {
	contenders := r.elect("a", "b", "c", "d")
	r.gate.await(r.t, 4, "/changes")
	r.stop(contenders[1])
	r.gate.await(r.t, 5, "/changes")
	r.await("schedule", "planned by a")
	r.stop(contenders[0])
	r.await("schedule", "planned by c")
	// The first watch of a row is that of its successor, and the second that of its holder.
	watchOfC := "key=" + url.QueryEscape(r.rows("leader/")[0].Key)
	if watches := r.gate.await(r.t, 2, watchOfC); len(watches) > 2 {
		r.t.Errorf("d has woken before its turn: %v", watches)
	}
	r.stop(contenders[2])
	r.await("schedule", "planned by d")
}

func (r *recipes) manyRows() {
	r.put("leader/x", "oldest")
	r.put("leader/y", "older")
	r.start("leader", "a")
	r.gate.await(r.t, 1, "leader%2Fy")
	r.putMany("leader/-")
	r.remove("leader/y")
	r.gate.await(r.t, 1, "leader%2Fx")
	r.await("schedule", "")
	r.remove("leader/x")
	r.await("schedule", "planned by a")
}

func (r *recipes) deletedWaiter() {
	contenders := r.elect("a", "b")
	r.remove(r.rows("leader/")[1].Key)
	r.stop(contenders[0])
	contenders[1].Exits(r.t, 1)
	if writes := r.gate.await(r.t, 0, "planned by b"); len(writes) > 0 {
		r.t.Errorf("b has acted as the leader: %v", writes)
	}
}

func (r *recipes) deletedLeader() {
	contenders := r.elect("a", "b")
	r.remove(r.rows("leader/")[0].Key)
	contenders[0].Exits(r.t, 1)
	r.await("schedule", "planned by b")
}

func (r *recipes) revokedLeader() {
	leader := r.elect("a")[0]
	r.revoke(r.rows("leader/")[0].Lease)
	leader.Exits(r.t, 1)
}

func (r *recipes) hiddenDeletion() {
	r.gate.on("/changes", hangUp)
	leader := r.elect("a")[0]
	key := r.rows("leader/")[0].Key
	r.remove(key)
	r.put(key, "another row")
	r.compact()
	r.gate.heal()
	leader.Exits(r.t, 1)
}

func (r *recipes) compactedElection() {
	r.gate.on("/changes", hangUp)
	contenders := r.elect("a", "b")
	r.gate.await(r.t, 1, "after="+r.rows("leader/")[1].Created.String())
	r.compact()
	r.gate.heal()
	r.gate.await(r.t, 2, "after="+r.rows("other")[0].Version.String())
	r.await("schedule", "planned by a")
	r.stop(contenders[0])
	r.await("schedule", "planned by b")
}

func (r *recipes) guardedWrite() {
	deposed, depose := context.WithCancel(r.t.Context())
	r.gate.on("", func(w http.ResponseWriter, q *http.Request) {
		text := describeRequest(q)
		if strings.Contains(text, "/changes") { // only the write can tell the leader
			hangUp(w, q)
		}
		if strings.Contains(text, "schedule") {
			<-deposed.Done()
		}
		r.gate.pass(w, q)
	})
	leader := r.start("leader", "a")
	r.gate.await(r.t, 1, "schedule")
	r.remove(r.rows("leader/")[0].Key)
	depose()
	leader.Exits(r.t, 1)
	r.await("schedule", "")
}

func (r *recipes) cutOffLeader(fault http.HandlerFunc) {
	leader := r.elect("a")[0]
	r.startAt(r.c.URLs(), "leader", "b")
	r.gate.await(r.t, 1, "/renew")
	r.gate.cut(fault)
	r.await("schedule", "planned by b")
	// A Go leader has left its section once it tries to revoke its lease.
	unlocks := r.gate.await(r.t, 0, "DELETE ")
	if len(unlocks) == 0 && leader.Cmd.Process.Signal(syscall.Signal(0)) == nil {
		r.t.Fatal("there are two leaders")
	}
	leader.Exits(r.t, 1)
}

func (r *recipes) pausedLeader() {
	leader := r.elect("a")[0]
	r.startAt(r.c.URLs(), "leader", "b")
	_ = leader.Cmd.Process.Signal(syscall.SIGSTOP)
	r.gate.cut(staySilent)
	r.await("schedule", "planned by b")
	before := r.gate.await(r.t, 0, "/renew")
	_ = leader.Cmd.Process.Signal(syscall.SIGCONT)
	leader.Exits(r.t, 1)
	if after := r.gate.await(r.t, 0, "/renew"); len(after) > len(before) {
		r.t.Error("the leader has tried to renew a lease whose time was over")
	}
}

func (r *recipes) slowGrant() {
	held, release := context.WithCancel(r.t.Context())
	r.gate.on("/leases ", r.gate.holdAnswer(held.Done()))
	r.start("session", "ada")
	late := r.awaitLease(3)
	release()
	r.await("members/ada", "up")
	if r.rows("members/")[0].Lease == late {
		r.t.Error("the session uses a lease that had nearly expired when it arrived")
	}
}

// failedNode sends a signal to the table's owner, which is also the programs' first endpoint.
func (r *recipes) failedNode(signal syscall.Signal) {
	owner := r.c.Table(r.t, 0, "app").Owner
	i := slices.IndexFunc(r.c.Nodes, func(n *rig.Node) bool { return n.ID == owner })
	r.endpoints = slices.Concat(r.endpoints[i:], r.endpoints[:i])
	r.cl = r.c.ClientOf(r.t, r.c.Nodes[(i+1)%len(r.c.Nodes)])
	watcher := r.watcher()
	member := r.start("session", "ada")
	r.await("members/ada", "up")
	_ = r.c.Nodes[i].Signal(signal)
	defer r.c.Nodes[i].Kill()
	r.start("session", "bob")
	r.outwait(12 * time.Second)
	r.stillWatches(watcher)
	r.await("members/ada", "up")
	r.await("members/bob", "up")
	r.stop(member)
}

func (r *recipes) revokedWorker() {
	worker := r.start("worker")
	r.revoke(r.awaitLease(10))
	worker.Exits(r.t, 1)
}

// repeatedClaim relies on the claim's condition: a second copy that counted as new would fail, and block the job.
func (r *recipes) repeatedClaim(fault http.HandlerFunc) {
	r.gate.once("exists", fault)
	r.put("queue/jobs/1", "job")
	r.start("worker")
	r.gate.await(r.t, 2, "exists")
	r.await("results/1", "JOB")
}

func (r *recipes) positions() {
	r.gate.once("logins", r.gate.loseAnswer)
	r.start("session", "ada")
	for write, n := range map[string]int{"logins": 2, "/leases ": 1, "ada": 3} {
		positions := map[string]string{}
		for _, attempt := range r.gate.await(r.t, n, write) {
			key, position := attempt.header.Get(api.HeaderIdempotency), attempt.header.Get(api.HeaderPosition)
			positions[key] = cmp.Or(positions[key], position)
			if position == "" || position != positions[key] {
				r.t.Errorf("%s has the position %q, and its first attempt %q", attempt.text, position, positions[key])
			}
		}
	}
}

func (r *recipes) otherCluster() {
	// A test has a folder for only one cluster.
	r.t.Run("with a second cluster", func(t *testing.T) {
		own := *r
		own.t = t
		own.staysAwayFrom(newRecipes(t, 0, nil))
	})
}

func (r *recipes) staysAwayFrom(other *recipes) {
	for range 5 {
		other.put("config/a", "foreign")
	}
	second := newGate(r.t, r.c.Nodes[0].Listen)
	second.cut(hangUp)
	r.endpoints = append(r.endpoints, second.URL)
	watcher := r.watcher()
	// The program's first write finds the other cluster when it is repeated.
	r.gate.on("logins", hangUp)
	r.start("session", "ada")
	r.gate.await(r.t, 1, "logins")
	r.gate.moveTo(other.gate.Listener.Addr().String())
	r.gate.heal()
	other.gate.await(r.t, 4, "")
	second.heal()
	r.await("members/ada", "up")
	r.stillWatches(watcher)
	other.await("logins/ada", "")
}

func (r *recipes) renewedCertificate() {
	r.c.Admin(r.t, 0, "certs auto on --cert-ttl 10s --dir "+r.c.Certs())
	r.certs = r.c.EnrolWith(r.t, "billing", "--table app")
	rig.StartBackground(r.t, r.c.Command(r.t, "certs", "enrol", "--dir", r.certs, "--daemon"))
	watcher := r.watcher()
	member := r.start("session", "ada")
	r.await("members/ada", "up")
	rig.AwaitExpiry(r.t, r.certs)
	r.outwait(11 * time.Second)
	r.stillWatches(watcher)
	r.await("members/ada", "up")
	r.stop(member)
}

func (r *recipes) revokedCertificate() {
	r.c.Admin(r.t, 0, "certs auto on --dir "+r.c.Certs())
	r.certs = r.c.EnrolWith(r.t, "billing", "--table app")
	watcher := r.watcher()
	r.c.Admin(r.t, 0, "certs revoke "+filepath.Join(r.certs, "tls.crt")+" --dir "+r.c.Certs())
	watcher.Exits(r.t, 1)
	watcher.Prints(r.t, "certificate")
}
