package process_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"tidal/node/api"
)

const (
	movedPatience = 30 * time.Second       // for a move, and for another owner
	movedLook     = 200 * time.Microsecond // interval of polling the log; heartbeats come every 100 ms
)

// This test moves a replica of an idle table, and kills the owner for good just as the old
// replica is dropped. One of the two remaining voters must take over. MOVED_RUNS sets the number of runs.
func TestVoterTakesOverWhenOwnerDiesAfterMove(t *testing.T) {
	n := runs(t, "MOVED_RUNS", 3)
	t.Parallel()
	c := newCluster(t, clusterOptions{nodes: 4, direct: true, plain: true})
	c.startAll(t)
	took := make([]time.Duration, 0, n)
	for i := range n {
		took = append(took, c.killAfterMove(t, fmt.Sprintf("moved%d", i)))
	}
	slices.Sort(took)
	t.Logf("%d kills: a write by another owner after %v at the median, and %v at most", n, took[n/2], took[n-1])
}

// killAfterMove is one run, with a table of its own. It returns how long that table had no
// owner.
func (c *cluster) killAfterMove(t *testing.T, name string) time.Duration {
	t.Helper()
	if a := c.must(t, 0, http.MethodPut, "/v1/tables/"+name, `{"replicas":3}`, nil); a.status/100 != 2 {
		t.Fatalf("create %s: %s", name, a)
	}
	row := "/v1/tables/" + name + "/rows/key"
	if a := c.must(t, 0, http.MethodPut, row, "before", nil); a.status/100 != 2 {
		t.Fatalf("write to %s: %s", name, a)
	}
	table := c.table(t, 0, name)
	var owner, free, from int
	for i, n := range c.nodes {
		switch {
		case n.id == table.Owner:
			owner = i
		case slices.ContainsFunc(table.Replicas, func(r api.Replica) bool { return r.Node == n.id }):
			from = i
		default:
			free = i
		}
	}
	dropped := c.nodes[from].watchLog(t, `msg="replica dropped"`, "table="+name+" ")
	order, err := json.Marshal(map[string]string{"from": c.nodes[from].id, "to": c.nodes[free].id})
	if err != nil {
		t.Fatal(err)
	}
	if a := c.must(t, from, http.MethodPost, "/v1/tables/"+name+"/replicas", string(order), nil); a.status/100 != 2 {
		t.Fatalf("move a replica of %s: %s", name, a)
	}
	dropped()
	if err := c.nodes[owner].signal(syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	killed := time.Now()
	eventually(t, movedPatience, func() error {
		a, err := c.call(free, http.MethodPut, row, "after", nil)
		if err == nil && a.status/100 != 2 {
			err = fmt.Errorf("%s, whose owner %s was killed after a replica went from %s to %s: %s", name, table.Owner, c.nodes[from].id, c.nodes[free].id, a)
		}
		return err
	})
	took := time.Since(killed)
	<-c.nodes[owner].process.Exited()
	c.nodes[owner].start(t, c.o.faults)
	c.healthy(t, time.Minute)
	return took
}

// watchLog returns a function that waits until the node's log has a new line with some
// words in it.
func (n *node) watchLog(t *testing.T, words ...string) func() {
	t.Helper()
	begin, err := os.Stat(n.logFile)
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		t.Helper()
		log, err := os.Open(n.logFile)
		if err != nil {
			t.Fatal(err)
		}
		defer log.Close()
		look := time.NewTicker(movedLook)
		defer look.Stop()
		for began, text := time.Now(), ""; !hasLine(text, words); <-look.C {
			if time.Since(began) > movedPatience {
				t.Fatalf("%s: no line with %q within %v", n.id, words, movedPatience)
			}
			b := make([]byte, 64<<10)
			k, _ := log.ReadAt(b, begin.Size()+int64(len(text))) // io.EOF, mostly
			text += string(b[:k])
		}
	}
}

func hasLine(text string, words []string) bool {
	for line := range strings.Lines(text) {
		if !slices.ContainsFunc(words, func(w string) bool { return !strings.Contains(line, w) }) {
			return true
		}
	}
	return false
}
