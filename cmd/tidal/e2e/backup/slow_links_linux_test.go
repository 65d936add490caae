package backup_test

// These tests run the commands that write much, or only look, beside an application on a poor network.

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
	"tidal/node/api"
	"tidal/node/client"
)

// newClusterForBystanders starts nodes in network namespaces, with the tables that besideBystanders needs.
func newClusterForBystanders(t *testing.T, delay time.Duration) (c *rig.Cluster, tablesOfBystanders []string) {
	t.Helper()
	c = rig.NewCluster(t, rig.Options{Apart: true, Delay: delay})
	c.StartAll(t)
	c.Admin(t, 0, "tables create locks --history 1h")
	return c, c.CreateTables(t, 3)
}

// besideBystanders does some work beside writers that never retry, and beside the holder of a lease of 10 s, such as a
// lock has. It returns what those have suffered, or "".
func besideBystanders(t *testing.T, c *rig.Cluster, tables []string, work func()) (harm string) {
	t.Helper()
	session, err := c.ClientOf(t, c.Nodes...).NewSession(t.Context(), "locks", 10*time.Second)
	succeed(t, err)
	leaseIsHeld, release := session.Context(t.Context())
	defer release()
	fleet := rig.Launch(t, c.Targets(), rig.FleetOptions{Tables: tables, PerTable: 5, Rate: 10})

	work()
	fleet.Stop()

	var writes, failed int
	var longest time.Duration
	for _, writer := range fleet.Writers {
		for _, write := range writer.Writes {
			writes++
			longest = max(longest, write.Took)
			if write.Outcome != rig.Acked {
				failed++
			}
		}
	}
	tier.Figuref(t, "%d of %d other writes failed, and the longest took %v", failed, writes, longest.Round(time.Millisecond))

	if failed > 0 || writes == 0 {
		harm = fmt.Sprintf("%d of %d writes have failed. ", failed, writes)
	}
	if lost := context.Cause(leaseIsHeld); lost != nil {
		harm += "The lease was lost: " + lost.Error()
	}
	return harm
}

// writeRandomRows returns the path of a file for `rows load`, whose rows of 6,000 bytes do not compress.
func writeRandomRows(t *testing.T, rows int) string {
	t.Helper()
	var lines []byte
	for i := range rows {
		row := api.Change{Key: fmt.Sprintf("k%05d", i), Value: make([]byte, 6000)}
		_, _ = rand.Read(row.Value)
		lines = api.AppendChange(lines, &row)
	}

	path := filepath.Join(t.TempDir(), "rows.json")
	succeed(t, os.WriteFile(path, lines, 0o600))
	return path
}

// The tier soak also measures the release before, whose harm is only reported.
func TestRestoreOnSlowLinksHarmsNoApplication(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	programs := []string{rig.Binary(t)}
	if tier.Is(t, tier.Soak) {
		programs = append(programs, rig.Foreign(t, "tidal-0.8.0"))
	}

	file := createBackupOfSmallTables(t)
	for _, program := range programs {
		for _, delay := range []time.Duration{0, 30 * time.Millisecond} {
			for _, megabits := range []int{10, 50, 1000} {
				t.Run(fmt.Sprintf("%s at %d Mbit and %v", filepath.Base(program), megabits, delay), func(t *testing.T) {
					harm := restoreOnSlowLinks(t, program, file, megabits, delay)
					if harm != "" && program == rig.Binary(t) {
						t.Error(harm)
					} else if harm != "" {
						tier.Figuref(t, "%s", harm)
					}
				})
			}
		}
	}
}

// The backup has 20 tables of 1.5 MB.
const smallTables, rowsOfSmallTable = 20, 250

func createBackupOfSmallTables(t *testing.T) (file string) {
	t.Helper()
	source := rig.NewCluster(t, rig.Options{Direct: true})
	source.StartAll(t)

	rows := writeRandomRows(t, rowsOfSmallTable)
	for i := range smallTables {
		source.Admin(t, 0, fmt.Sprintf("tables create restored%02d --no-history", i))
		source.Admin(t, 0, fmt.Sprintf("rows load restored%02d %s", i, rows))
	}

	file = filepath.Join(t.TempDir(), "full.gz")
	source.Admin(t, 0, "backup create --rate 1TiB "+file)
	for _, node := range source.Nodes {
		node.Kill()
	}
	return file
}

// restoreOnSlowLinks returns what has gone wrong, or "".
func restoreOnSlowLinks(t *testing.T, program, file string, megabits int, delay time.Duration) (harm string) {
	t.Helper()
	c, tablesOfBystanders := newClusterForBystanders(t, delay)
	c.Net.LimitSending(t, megabits)

	var failure error
	var output []byte
	harm = besideBystanders(t, c, tablesOfBystanders, func() {
		restore := c.Command(t, c.AsAdmin("backup", "restore", file)...)
		restore.Path = program
		began := time.Now()
		output, failure = restore.CombinedOutput()
		tier.Figuref(t, "the restore took %.1f s", time.Since(began).Seconds())
	})
	if failure != nil {
		return fmt.Sprintf("%s The restore has failed with %v: %s", harm, failure, bytes.TrimSpace(output))
	}

	for i := range smallTables {
		count, err := c.ClientOf(t, c.Nodes...).Count(t.Context(), fmt.Sprintf("restored%02d", i), client.ScanOptions{})
		if err != nil || count != rowsOfSmallTable {
			t.Errorf("table %d has %d rows: %v", i, count, err)
		}
	}
	return harm
}

// At 2 Mbit/s, a single batch of 1 MiB would hold the other writes up for 8 s.
func TestLoadAndRevertOnSlowLinksHarmNoApplication(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c, tablesOfBystanders := newClusterForBystanders(t, 0)
	c.Admin(t, 0, "tables create large --history 1h")
	rows := writeRandomRows(t, 500)
	c.Net.LimitSending(t, 2)

	harm := besideBystanders(t, c, tablesOfBystanders, func() {
		c.Admin(t, 0, "rows load large "+rows)
		loaded, err := c.ClientOf(t, c.Nodes...).CurrentVersion(t.Context(), "large")
		succeed(t, err)
		c.Admin(t, 0, "rows remove large --prefix k --yes")

		revert := "rows revert large --to " + loaded.String()
		c.Admin(t, 0, revert+" --dry-run", "--in-parts avoids that")
		c.Admin(t, 0, revert+" --in-parts --yes", "reverted 500 rows")
	})
	if harm != "" {
		t.Error(harm)
	}
}

// createTablesToLookAt creates tables with large rows, and returns the command lines that read them.
func createTablesToLookAt(t *testing.T, c *rig.Cluster) (lines []string) {
	t.Helper()
	c.Admin(t, 0, "tables create plain --no-history")
	c.Admin(t, 0, "tables create past --history 1h")
	empty, err := c.ClientOf(t, c.Nodes...).CurrentVersion(t.Context(), "past")
	succeed(t, err)

	rows := writeRandomRows(t, 20)
	c.Admin(t, 0, "rows load plain "+rows)
	c.Admin(t, 0, "rows load past "+rows)

	return []string{
		"rows list plain", "rows get plain k00000", "rows list past", "rows get past k00000", "rows log past", "leases list locks",
		"rows watch past --limit 1 --after " + empty.String(), "rows revert past --dry-run --to " + empty.String(),
	}
}

// runAtEveryNode runs all lines at once, each with every node as its only endpoint. A command may fail or hang,
// because its answer cannot pass the network.
func runAtEveryNode(t *testing.T, c *rig.Cluster, lines []string) {
	t.Helper()
	var running sync.WaitGroup
	defer running.Wait()

	for _, node := range c.Nodes {
		for _, line := range lines {
			command := c.Command(t, c.AsAdminAt([]*rig.Node{node}, strings.Fields(line+" --timeout 5s")...)...)
			succeed(t, command.Start())
			running.Go(func() {
				limit := time.AfterFunc(10*time.Second, func() { _ = command.Process.Kill() })
				defer limit.Stop()
				_ = command.Wait() // The exit code tells enough.
				if command.ProcessState.ExitCode() == 2 {
					t.Errorf("tidal %s has not run", line)
				}
			})
		}
	}
}

// Small writes pass such a network. A connection on which a large message was lost stays blocked, and cannot be made
// anew, because a TLS handshake has full-size packets too.
func TestLookingHarmsNoApplicationOnANetworkThatLosesFullPackets(t *testing.T) {
	tier.SkipBelow(t, tier.Release)
	c, tablesOfBystanders := newClusterForBystanders(t, 0)
	for i := range 200 { // Their positions fill several packets.
		_, _, err := c.ClientOf(t, c.Nodes...).PutTable(t.Context(), fmt.Sprint("idle", i), api.TableSettings{NoHistory: true})
		succeed(t, err)
	}
	linesThatReadRows := createTablesToLookAt(t, c)
	c.AwaitAwake(t, rig.Patience, 1)

	harm := besideBystanders(t, c, tablesOfBystanders, func() {
		c.Net.LoseFullPackets(t)
		runAtEveryNode(t, c, linesThatReadRows)
		c.Admin(t, 0, "backup create "+filepath.Join(t.TempDir(), "full.gz"))
		c.Admin(t, 7, "roll --dry-run")

		for _, line := range []string{
			"status", "top --once", "node list", "tables list", "tables show locks", "tables usage locks", "cluster balance --dry-run",
			"debug bundle " + filepath.Join(t.TempDir(), "bundle.tar.gz"),
		} {
			if code, output := c.Tidal(t, c.AsAdmin(strings.Fields(line)...)...); code == 2 {
				t.Errorf("tidal %s has not run: %s", line, output)
			}
		}
		for node := range c.Nodes {
			c.Must(t, node, "GET", "/metrics", "", nil)
		}

		// A blocked connection would cost a node its lease within this time.
		rig.Pause(15 * time.Second)
		c.Admin(t, 10, "status", "a link is broken")
	})
	if harm != "" {
		t.Error(harm)
	}
}
