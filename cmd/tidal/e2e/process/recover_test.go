package process_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/recovery"
)

// This test ends three nodes under load at random moments, destroys two of the disks, and
// compares the recovered cluster with the command's report and the acknowledged writes.
func TestRecoveryReportsExactlyWhatWasLost(t *testing.T) {
	t.Parallel()
	for seed := range runs(t, "RECOVER_RUNS", 1) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			t.Parallel()
			recoverRun(t, seed)
		})
	}
}

func recoverRun(t *testing.T, seed int) {
	t.Helper()
	r := rand.New(rand.NewPCG(uint64(seed), 0))
	c := newCluster(t, clusterOptions{direct: true})
	c.startAll(t)
	table := c.createTables(t, 1)[0]
	order := r.Perm(3)
	at := order[2-seed%3] // the survivor ends last, second or first
	survivor := c.nodes[at]
	eventually(t, time.Minute, func() error {
		_, err := c.clientOf(t, survivor).Page(t.Context(), table, client.ScanOptions{Local: true})
		return err
	})
	ctx, giveUp := context.WithCancel(t.Context())
	defer giveUp()
	stop := startLedger(ctx, c.clientOf(t, c.nodes...), table, func(n int) api.Change {
		return api.Change{Key: fmt.Sprint(n), Value: fmt.Append(nil, "value ", n)}
	})
	var had map[string]string
	var needed time.Time // from then on every quorum includes the survivor
	for _, i := range order {
		pause(time.Duration(50+r.IntN(600)) * time.Millisecond)
		if i == at {
			had = scanTable(t, c.clientOf(t, survivor), table, client.ScanOptions{Local: true})
			survivor.kill()
		} else {
			c.destroyDisks(t, c.nodes[i])
			if needed.IsZero() {
				needed = time.Now()
			}
		}
	}
	giveUp()
	writes := stop()

	var plan recovery.Plan
	startDecoding(t, c.command(t, "cluster", "recover", "--data", filepath.Join(c.dir, survivor.id), "--yes", "-o", "json"), &plan)()
	c.rejoin(t, survivor)
	if os.Getenv("RECOVER_RUNS") != "" { // the balancer takes half a minute
		c.awaitThreeVoters(t, table)
	}
	report := plan.Tables[0].Copy
	got := scanTable(t, c.clientOf(t, c.nodes[(at+1)%3]), table, client.ScanOptions{})
	found, lost := 0, 0
	for _, w := range writes {
		switch {
		case got[w.Key] == string(w.Value):
			found++
		case had[w.Key] != "", w.index != 0 && w.began.After(needed):
			t.Errorf("row %s was on the survivor, and is lost", w.Key)
		case w.index > report.CompleteTo.Index:
			lost++
		case w.index != 0:
			t.Errorf("write %x is lost, though the report promised all up to %s", w.index, report.CompleteTo)
		}
	}
	if found != len(got) || report.Rows != int64(found) {
		t.Errorf("the table has %d rows, %d of them were written, and the report counted %d", len(got), found, report.Rows)
	}
	t.Logf("%d rows recovered, %d unconfirmed entries; %d acknowledged writes lost, all after %s", found, report.Unconfirmed, lost, report.CompleteTo)
}

// rejoin starts a recovered node, and has the others join it.
func (c *cluster) rejoin(t *testing.T, first *node) {
	t.Helper()
	for _, n := range c.nodes {
		if n != first {
			text := strings.Replace(c.toml(n), "[cluster]\n", fmt.Sprintf("[cluster]\njoin = [%q]\n", c.scheme()+first.listen), 1)
			if err := os.WriteFile(n.config, []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	c.startAll(t)
}

// awaitThreeVoters waits until a table is replicated again.
func (c *cluster) awaitThreeVoters(t *testing.T, table string) {
	t.Helper()
	eventually(t, 2*time.Minute, func() error {
		voters := slices.DeleteFunc(c.table(t, 0, table).Replicas, func(r api.Replica) bool { return !r.Voter })
		if len(voters) != 3 {
			return fmt.Errorf("table %s has the voters %+v", table, voters)
		}
		return nil
	})
}
