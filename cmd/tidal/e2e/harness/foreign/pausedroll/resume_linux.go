package pausedroll

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"tidal/cmd/tidal/e2e/harness"
	"tidal/cmd/tidal/e2e/harness/foreign"
	"tidal/cmd/tidal/e2e/harness/foreign/site"
	"tidal/cmd/tidal/e2e/harness/rig"
	"tidal/node/api"
	"tidal/roll/plans"
)

// Folder is the name of the folder in a release's record that has a paused roll of each system.
const Folder = "paused-rolls"

// RecordAndResume records a paused roll of a system below a folder. It opens the record at once, because a faulty one
// could never be written again.
func RecordAndResume(t *testing.T, into, profile string, start func(*testing.T) *site.Cluster) {
	t.Helper()
	record := pausedRollRecord{dir: filepath.Join(into, profile), profile: profile}
	t.Run(profile, func(t *testing.T) { recordPausedRoll(t, start(t), record) })
	t.Run("resume "+profile, func(t *testing.T) { checkPausedRollResumes(t, start(t), record, rig.Binary(t)) })
}

// CheckResumeOnRealServers resumes the recorded rolls of one system. An operator may upgrade tidal while a roll is
// paused, and today's build must then go on where the release has stopped.
func CheckResumeOnRealServers(t *testing.T, profile string, start func(*testing.T) *site.Cluster) {
	t.Helper()
	forEachPausedRoll(t, profile, func(t *testing.T, release string, record pausedRollRecord) {
		t.Helper()
		binaryOfRelease := rig.Foreign(t, "tidal-"+release)
		checkPausedRollResumes(t, start(t), record, binaryOfRelease)
	})
}

// CheckShowAndAbortWithoutServers opens the recorded rolls of all systems, whose nodes are all down.
func CheckShowAndAbortWithoutServers(t *testing.T) {
	t.Helper()
	forEachPausedRoll(t, "*", func(t *testing.T, _ string, record pausedRollRecord) {
		t.Helper()
		operator := newOperatorWithoutServers(t, record)
		recorded := readProgressOfRoll(t, journalPath(operator.dir, record.profile))

		operator.wantRoll(t, api.RollPaused, recorded)

		status := operator.tidal(t, "roll", "status")
		if !strings.Contains(status, "paused") {
			t.Errorf("roll status does not say that the roll is paused:\n%s", status)
		}

		operator.tidal(t, "roll", "abort")
		operator.wantRoll(t, api.RollAborted, recorded)
	})
}

// forEachPausedRoll runs a subtest for each recorded roll whose profile matches a pattern of filepath.Glob.
func forEachPausedRoll(t *testing.T, profiles string, check func(t *testing.T, release string, record pausedRollRecord)) {
	t.Helper()
	root, err := harness.Root()
	if err != nil {
		t.Fatal(err)
	}

	folders, err := filepath.Glob(filepath.Join(root, "cmd/tidal/testdata/released", "*", Folder, profiles))
	if err != nil || len(folders) == 0 {
		t.Fatalf("no release has recorded a paused roll: %v", err)
	}

	for _, folder := range folders {
		release := filepath.Base(filepath.Dir(filepath.Dir(folder)))
		record := pausedRollRecord{dir: folder, profile: filepath.Base(folder)}
		t.Run(release+"/"+record.profile, func(t *testing.T) { check(t, release, record) })
	}
}

// recordPausedRoll records a roll that has restarted its first node, and has then paused.
func recordPausedRoll(t *testing.T, c *site.Cluster, record pausedRollRecord) {
	t.Helper()
	c.PrintFile(t, rig.Binary(t), record.profile)
	c.AwaitPlan(t)
	rollAndPauseAtFirstRestart(t, c)

	// The journal has to go, because no plan passes its checks beside an open roll.
	journal := foreign.ReadFile(t, journalPath(c.Dir, record.profile))
	if err := os.Remove(journalPath(c.Dir, record.profile)); err != nil {
		t.Fatal(err)
	}

	values := valuesOfSetup(c)
	values.addValuesOfPlan(awaitPlanOf(t, c, rig.Binary(t)))
	recipe := foreign.ReadFile(t, filepath.Join(c.Dir, recipeFile))
	record.write(t, values.toPlaceholders(recipe), values.toPlaceholders(journal))
}

// rollAndPauseAtFirstRestart uses `tidal roll pause`, because --pause-after would pause the resumed roll again.
func rollAndPauseAtFirstRestart(t *testing.T, c *site.Cluster) {
	t.Helper()
	startsBefore := c.Starts()

	var operator sync.WaitGroup
	defer operator.Wait()
	operator.Go(func() {
		code, stdout, stderr := c.Tidal(t, "roll", "--yes", "--settle", "2s")
		if code != 8 {
			t.Errorf("roll: exit %d, want 8\n%s%s", code, stdout, stderr)
		}
	})

	rig.Eventually(t, 2*time.Minute, func() error {
		if slices.Equal(c.Starts(), startsBefore) {
			return errors.New("the roll has restarted no node")
		}
		return nil
	})
	c.AwaitSuccess(t, rig.Binary(t), "roll", "pause")
}

// checkPausedRollResumes resumes a recorded roll on new servers. In the journal, their processes take the place of
// those that ran when the roll paused.
//
// The release itself tells the values for the placeholders, so that the journal has them in the release's own form.
func checkPausedRollResumes(t *testing.T, c *site.Cluster, record pausedRollRecord, binaryOfRelease string) {
	t.Helper()
	values := valuesOfSetup(c)
	record.unpackRecipe(t, c.Dir, values)
	values.addValuesOfPlan(awaitPlanOf(t, c, binaryOfRelease))
	record.unpackJournal(t, c.Dir, values)
	forgetWritesOfCanary(t, journalPath(c.Dir, record.profile))

	recorded := readProgressOfRoll(t, journalPath(c.Dir, record.profile))
	wantedStarts := c.Starts()
	for i, node := range c.All {
		if !slices.Contains(recorded.doneNodes, node.ID) {
			wantedStarts[i]++
		}
	}

	code, stdout, stderr := c.Tidal(t, "roll", "resume")
	if code != 0 {
		t.Fatalf("roll resume: exit %d\n%s%s", code, stdout, stderr)
	}
	if starts := c.Starts(); !slices.Equal(starts, wantedStarts) {
		t.Errorf("the nodes were started %v times, want %v\n%s%s", starts, wantedStarts, stdout, stderr)
	}

	finished := progressIn(t, c.AwaitSuccess(t, rig.Binary(t), "roll", "show", "1", "-o", "json"))
	if finished.status != api.RollDone || len(finished.doneNodes) != len(c.All) {
		t.Errorf("the roll is %s with the nodes %v done, want all of them", finished.status, finished.doneNodes)
	}
}

// forgetWritesOfCanary removes from a journal what the canary has written to the recorded servers. New servers never had
// those writes, so a resumed roll would rightly report them as lost.
func forgetWritesOfCanary(t *testing.T, path string) {
	t.Helper()
	var journal struct {
		Format int        `json:"format"`
		Rolls  []api.Roll `json:"rolls"`
	}
	if err := json.Unmarshal([]byte(foreign.ReadFile(t, path)), &journal); err != nil {
		t.Fatal(err)
	}

	for i, node := range journal.Rolls[0].Nodes {
		var data map[string]json.RawMessage
		if err := json.Unmarshal(node.Data, &data); err != nil {
			t.Fatal(err)
		}
		delete(data, "canary")
		journal.Rolls[0].Nodes[i].Data = encodeJSON(t, data)
	}
	foreign.WriteFile(t, path, string(encodeJSON(t, journal)), 0o600)
}

func encodeJSON[T any](t *testing.T, value T) []byte {
	t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return text
}

// awaitPlanOf returns a binary's plan, once none of its checks blocks or warns.
func awaitPlanOf(t *testing.T, c *site.Cluster, binary string) *plans.Plan {
	t.Helper()
	c.AwaitPlan(t)
	output := c.AwaitSuccess(t, binary, "roll", "--dry-run", "-o", "json")

	var plan plans.Plan
	if err := json.Unmarshal(output, &plan); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	return &plan
}

// progressOfRoll says how far a roll has come.
type progressOfRoll struct {
	status    api.RollStatus
	doneNodes []string
}

// progressIn reads a roll in JSON.
func progressIn(t *testing.T, text []byte) progressOfRoll {
	t.Helper()
	var shown api.Roll
	if err := json.Unmarshal(text, &shown); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}

	progress := progressOfRoll{status: shown.Status}
	for _, node := range shown.Nodes {
		if node.State == "done" {
			progress.doneNodes = append(progress.doneNodes, node.Node)
		}
	}
	return progress
}

// readProgressOfRoll reads a recorded journal without the help of the build under test.
func readProgressOfRoll(t *testing.T, path string) progressOfRoll {
	t.Helper()
	var journal struct {
		Rolls []json.RawMessage `json:"rolls"`
	}
	err := json.Unmarshal([]byte(foreign.ReadFile(t, path)), &journal)
	if err != nil || len(journal.Rolls) != 1 {
		t.Fatalf("the journal has %d rolls, want 1: %v", len(journal.Rolls), err)
	}

	progress := progressIn(t, journal.Rolls[0])
	if progress.status != api.RollPaused || len(progress.doneNodes) != 1 {
		t.Fatalf("the recorded roll is %s with the nodes %v done, want a pause after one node", progress.status, progress.doneNodes)
	}
	return progress
}

// operatorWithoutServers is an operator's folder with a recorded roll, whose nodes are all down.
type operatorWithoutServers struct {
	dir string
}

func newOperatorWithoutServers(t *testing.T, record pausedRollRecord) operatorWithoutServers {
	t.Helper()
	dir := t.TempDir()
	rig.GenerateCerts(t, filepath.Join(dir, "certs"), "prod", "a=127.0.0.1")
	foreign.WriteFile(t, filepath.Join(dir, "ssh"), "#!/bin/sh\nexit 255\n", 0o700)

	// Nothing listens at this port. The placeholders for the nodes' processes stay, because any text will do there.
	closedPort := foreign.ReservePorts(t, 1)[0]
	values := placeholderValues{folderPlaceholder: dir}
	for _, name := range portNames() {
		values[placeholderOfPort(name)] = closedPort
	}

	record.unpackRecipe(t, dir, values)
	record.unpackJournal(t, dir, values)
	return operatorWithoutServers{dir: dir}
}

// tidal runs a command, which must succeed, and returns its stdout.
func (o operatorWithoutServers) tidal(t *testing.T, args ...string) string {
	t.Helper()
	var messages strings.Builder
	cmd := exec.CommandContext(t.Context(), rig.Binary(t), args...)
	cmd.Stderr = &messages
	cmd.Env = append(harness.Environment(),
		"TIDAL_CONFIG="+filepath.Join(o.dir, recipeFile),
		"PATH="+o.dir+":"+os.Getenv("PATH"),
		"PATRONI_AUTH="+site.PatroniAuth,
		"REDISCLI_AUTH="+site.ValkeyPassword,
	)

	output, err := cmd.Output()
	if err != nil {
		t.Fatalf("tidal %s: %v\n%s%s", strings.Join(args, " "), err, output, &messages)
	}
	return string(output)
}

// wantRoll requires that the roll has this status, and that the same nodes are done as in the record.
func (o operatorWithoutServers) wantRoll(t *testing.T, status api.RollStatus, recorded progressOfRoll) {
	t.Helper()
	shown := progressIn(t, []byte(o.tidal(t, "roll", "show", "1", "-o", "json")))
	if shown.status != status || !slices.Equal(shown.doneNodes, recorded.doneNodes) {
		t.Errorf("the roll is %s with the nodes %v done, want %s with %v", shown.status, shown.doneNodes, status, recorded.doneNodes)
	}
}
