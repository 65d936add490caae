package etcd

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"tidal/roll/internal/machine"
	"tidal/roll/internal/system"
	"tidal/roll/internal/system/systemtest"
)

// fakeMachine has fixed answers.
type fakeMachine struct {
	system.Machine

	placeOfSwitch, fullDisk, erasingSetting string
	installedVersion, offeredVersion        string
	isInMemory                              bool
}

func (m fakeMachine) ComingVersion(_ context.Context, _ string, includesUpgrades bool) (string, error) {
	if includesUpgrades {
		return m.offeredVersion, nil
	}
	return m.installedVersion, nil
}

func (m fakeMachine) FindSwitch(context.Context, machine.Switch) (string, error) {
	return m.placeOfSwitch, nil
}

// FoldersOfOpenFiles describes a member whose log is on a disk of its own.
func (fakeMachine) FoldersOfOpenFiles(_ context.Context, patterns ...string) ([]string, error) {
	foldersByPattern := map[string]string{"*/member/snap/db": "/data", "*.wal": "/log"}

	var folders []string
	for _, pattern := range patterns {
		folders = append(folders, foldersByPattern[pattern])
	}
	return folders, nil
}

func (m fakeMachine) FullDisk(_ context.Context, _ uint64, folders ...string) (string, error) {
	if !slices.Contains(folders, "/log") {
		return "", nil
	}
	return m.fullDisk, nil
}

func (m fakeMachine) IsInMemory(context.Context, string) (bool, error) { return m.isInMemory, nil }

func (m fakeMachine) SettingThatErases(context.Context, string) (string, error) {
	return m.erasingSetting, nil
}

func replayOn(recording *systemtest.Recording, machines map[string]fakeMachine) *cluster {
	recorded := replay(recording).(*cluster)
	recorded.recipe.MachineOf = func(node string) system.Machine { return machines[node] }
	return recorded
}

func stopInRoll(node string) system.Question {
	return system.Question{Nodes: []string{node}, LogsIn: true}
}

func TestMemberWithForceNewClusterInItsArgumentsMayNotStop(t *testing.T) {
	const refused = "no: b has --force-new-cluster in its arguments.*"
	cases := map[string]string{
		`"--force-new-cluster"`:                              refused,
		`"-force-new-cluster=true"`:                          refused,
		`"--force-new-cluster=false"`:                        "yes",
		`"--force-new-cluster", "--force-new-cluster=false"`: "yes",
		`"--force-new-cluster-bump-amount=5"`:                "yes",
	}
	for _, version := range recordedVersions {
		for arguments, verdict := range cases {
			recording := systemtest.Load(t, version+"/same-data")
			recording.Edit(t, "^variables "+urlOf(recording, 1), `"--name"`, arguments+`, "--name"`)

			systemtest.Match(t, arguments, systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"b"}}), verdict)
			systemtest.Match(t, "may c stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"c"}}), "yes")
		}
	}
}

func TestMachineTellsOfForceNewClusterAlsoForAMemberThatIsDown(t *testing.T) {
	machines := map[string]fakeMachine{"c": {placeOfSwitch: "the file /etc/default/etcd"}}
	for _, name := range []string{"same-data", "c-down"} {
		recorded := replayOn(systemtest.Load(t, "3.7.3/"+name), machines)

		systemtest.Match(t, name, systemtest.Verdict(t, recorded, stopInRoll("c")), "no: c has --force-new-cluster in the file /etc/default/etcd.*")
		systemtest.Match(t, name+" in status", systemtest.Verdict(t, recorded, system.Question{Nodes: []string{"c"}}), "yes")
	}
}

func TestQuestionsWithoutAnAnswerAreNamed(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/same-data")
	systemtest.Match(t, "with ssh", uncheckedIn(t, replayOn(recording, nil), stopInRoll("a")), "")
	systemtest.Match(t, "without ssh", uncheckedIn(t, replay(recording), stopInRoll("a")), questionOfSettings+"; "+questionOfDisk)

	for node := range recording.Nodes {
		delete(recording.Answers, "variables "+urlOf(recording, node)+"/debug/vars")
		delete(recording.Answers, "metrics "+urlOf(recording, node)+"/metrics")
	}
	want := questionOfSettings + "; " + questionOfArguments + "; " + questionOfLinks + "; " + questionOfDisk
	systemtest.Match(t, "without HTTP", uncheckedIn(t, replay(recording), stopInRoll("a")), want)
}

func TestLeaderHandsOverOnlyToAMemberWithRoom(t *testing.T) {
	full := fakeMachine{fullDisk: "/log has only 3 MiB free"}
	recording := systemtest.Load(t, "3.7.3/same-data")

	oneIsFull := replayOn(recording, map[string]fakeMachine{"b": full})
	s := oneIsFull.observe(t.Context(), nil)
	oneIsFull.observeConnections(t.Context(), s)
	request := successorRequest{stopping: []string{"a"}, preferred: []string{"b", "c"}, logsIn: true}
	if successor, _, err := oneIsFull.findSuccessor(t.Context(), s, request); err != nil || successor.node != "c" {
		t.Errorf("the successor is %+v: %v", successor, err)
	}

	bothAreFull := replayOn(recording, map[string]fakeMachine{"b": full, "c": full})
	systemtest.Match(t, "may a stop", systemtest.Verdict(t, bothAreFull, stopInRoll("a")), "no: no member can take over: on b, /log has only 3 MiB free")
	systemtest.Match(t, "may b stop", systemtest.Verdict(t, bothAreFull, stopInRoll("b")), "yes")
}

func TestLeaderMayNotStopIfItsFollowersDoNotReachEachOther(t *testing.T) {
	recording := systemtest.Load(t, "3.7.3/same-data")
	members := replay(recording).(*cluster).observe(t.Context(), nil).members
	cutLink := func(from, to int) {
		recording.Edit(t, "^metrics "+urlOf(recording, from), fmt.Sprintf(`(Remote=\\"%x\\"\}) 1`, members[to].id), "$1 0")
	}

	cutLink(1, 2)
	systemtest.Match(t, "if one end has the link", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"a"}}), "yes")

	cutLink(2, 1)
	systemtest.Match(t, "may a stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"a"}}), "no: b and c do not reach each other.*")
	systemtest.Match(t, "may b stop", systemtest.Verdict(t, replay(recording), system.Question{Nodes: []string{"b"}}), "yes")
}

func TestOnlyVoterLosesItsKeysInAFolderThatDoesNotLast(t *testing.T) {
	cases := []struct {
		host    fakeMachine
		reboots bool
		verdict string
	}{
		{fakeMachine{placeOfSwitch: "its arguments"}, true, "outage: .*"},
		{fakeMachine{erasingSetting: "PrivateTmp=yes"}, false, "loss: all keys would be erased, because .* /data .PrivateTmp=yes.*"},
		{fakeMachine{isInMemory: true}, false, "outage: .*"},
		{fakeMachine{isInMemory: true}, true, "loss: all keys would be erased, because .* /data in the memory.*"},
	}
	for _, c := range cases {
		recording := systemtest.Load(t, "3.7.3/c-wiped")
		recording.Nodes = slices.Delete(recording.Nodes, 0, 2)
		question := stopInRoll("c")
		question.Reboots = c.reboots

		systemtest.Match(t, fmt.Sprint(c), systemtest.Verdict(t, replayOn(recording, map[string]fakeMachine{"c": c.host}), question), c.verdict)
	}
}

func TestHintForMissingMetricsDoesNotRepeatWhatIsSet(t *testing.T) {
	systemtest.Match(t, "at first", waysToMetrics(map[string]string{}), ".*set the value http_port.*")
	systemtest.Match(t, "with the value", waysToMetrics(map[string]string{"http_port": "2382"}), "this machine must.*expose-metrics.*probe incarnation.*")
}
