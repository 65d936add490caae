package patroni_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/cmd/tidal/e2e/tier"
)

func TestViewAgreesWithPatronictl(t *testing.T) {
	site.CheckView(t, "patroni", site.StartPatroni(t), freezeReplication)
}

// freezeReplication freezes the process that receives a replica's log. The leader still lists the
// replica as streaming, so only its lag shows the fault.
func freezeReplication(c *site.Cluster, screen *site.TopScreen, replica *foreign.Service) {
	t := screen.T
	writer := c.Client(0).(*site.PostgresWriter)
	defer writer.Close()
	var receiver int
	rig.Eventually(t, time.Minute, func() (err error) {
		out := site.OutputOf("psql", "-XAt", "-h", filepath.Join(c.Dir, replica.ID), "-p", writer.Port, "-U", "postgres", "-c", "select pid from pg_stat_wal_receiver")
		receiver, err = strconv.Atoi(strings.TrimSpace(string(out)))
		return err
	})
	defer site.FreezePID(t, receiver)()
	rig.Eventually(t, time.Minute, writer.Write)
	if err := writer.Query("select pg_logical_emit_message(true, 'filler', repeat('x', 20 * 1024 * 1024))"); err != nil {
		t.Fatal(err)
	}
	view := c.AwaitOwnView(t, replica, func(v site.OwnView) bool { return v.LagMiB >= 20 })
	took := screen.Shows(site.RowOf(replica.ID, fmt.Sprintf("serving .* %dMiB", view.LagMiB)), "leader .* no: . lags")
	tier.Goal(t, "top shows the lag of patronictl", took, site.AgreementGoal)
	t.Logf("frozen after %s:\n%s", took, strings.TrimSpace(screen.Text()))
}

// This test starts, pauses and resumes a roll on the screen. If TIDAL_FRAMES names a folder, it
// saves each frame there, and the manual's picture as top-patroni.ansi.
func TestTopSteersARollOfPatroni(t *testing.T) {
	c := site.StartPatroni(t)
	c.PrintFile(t, rig.Binary(t), "patroni")
	c.AwaitPlan(t)
	screen := site.OpenTop(t, c.Environment(t))
	film := &film{screen: screen, folder: os.Getenv("TIDAL_FRAMES")}
	film.until(`(?s)all well.*yes.*yes.*yes`)
	film.until("3 nodes are restarted, one after", "R")
	film.until("running 0/3, .: (stop|started|joined|level|settling)", "patroni", "Enter")
	film.until("pause roll 1", "R")
	film.until("roll 1 is paused", "y")
	film.until("resume roll 1", "R")
	film.until("running 1/3", "1", "Enter")
	film.until(`(?s)all well.*yes.*yes.*yes`)
	film.until(`(?s)3 of 3 nodes done.*CANARY`, "4")
	if starts := c.Starts(); !slices.Equal(starts, []int{2, 2, 2}) {
		t.Errorf("the nodes were started %v times", starts)
	}
	if !slices.ContainsFunc(film.frames, func(frame string) bool { return strings.Contains(frame, "- restarting") }) {
		t.Error("no frame shows a node that restarts")
	}
}

// film collects the different frames of a screen.
type film struct {
	screen *site.TopScreen
	folder string
	frames []string
}

// until presses keys, and collects frames until one matches a pattern.
func (f *film) until(pattern string, keys ...string) {
	if len(keys) > 0 {
		f.screen.Tmux(append([]string{"send-keys"}, keys...)...)
	}
	rig.Eventually(f.screen.T, 3*time.Minute, func() error {
		<-time.After(250 * time.Millisecond)
		coloured := f.screen.Tmux("capture-pane", "-p", "-e", "-N")
		frame := regexp.MustCompile(`\x1b\[[\d;]*m`).ReplaceAllString(coloured, "")
		if !slices.Contains(f.frames, frame) {
			f.frames = append(f.frames, frame)
			f.save(fmt.Sprintf("%03d.txt", len(f.frames)), frame)
		}
		if regexp.MustCompile(`(?s)rolling.*- restarting.*serving +leader`).MatchString(frame) {
			f.save("top-patroni.ansi", coloured)
		}
		if !regexp.MustCompile(pattern).MatchString(frame) {
			return fmt.Errorf("the screen lacks %s:\n%s", pattern, frame)
		}
		return nil
	})
}

func (f *film) save(name, content string) {
	if f.folder != "" {
		foreign.WriteFile(f.screen.T, filepath.Join(f.folder, name), content, 0o644)
	}
}
