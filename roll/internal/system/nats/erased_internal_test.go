package nats

import (
	"fmt"
	"strings"
	"testing"

	"tidal/roll/internal/facts"
	"tidal/roll/internal/system/systemtest"
)

// The server a restarts between these two times.
const (
	beforeStart = `"2027-01-05T10:00:00Z"`
	afterStart  = `"2027-01-05T12:00:00Z"`
	noTime      = `"0001-01-01T00:00:00Z"`
)

func restartServerA(t *testing.T, recording *systemtest.Recording) {
	t.Helper()
	recording.Edit(t, varzOfA, `"start": "[^"]*"`, `"start": "2027-01-05T11:00:00Z"`)
	recording.Edit(t, `\.1:\d+/(varz|jsz|routez)`, `"server_id": "`, "${0}NEW")
}

// storedMessages returns the state of a stream or of a raft log.
func storedMessages(count, first, last int, firstTime, lastTime string) string {
	return fmt.Sprintf(`{"messages": %d, "first_seq": %d, "last_seq": %d, "first_ts": %s, "last_ts": %s}`, count, first, last, firstTime, lastTime)
}

// setOnlyStream gives a one stream, which has no other replica.
func setOnlyStream(t *testing.T, recording *systemtest.Recording, settings, state string) {
	t.Helper()
	stream := `{"name": "AUDIT", "created": ` + beforeStart + `, "cluster": {"leader": "a"}, ` +
		`"config": {"storage": "file", "retention": "limits"` + settings + `}, "state": ` + state + `}`
	recording.Edit(t, streamsOfA, `(?s)"account_details": \[.*\],\s*"accounts": 2`,
		`"account_details": [{"id": "APP", "name": "APP", "stream_detail": [`+stream+`]}, {"id": "OLD"}], "accounts": 2`)
}

func TestErasedStreamIsLostAlthoughItsSequenceIsRefilled(t *testing.T) {
	const lost = `(all|the) messages since \S+ of stream AUDIT in account APP.*`
	var (
		complete = storedMessages(50, 1, 50, beforeStart, beforeStart)
		trimmed  = storedMessages(40, 11, 50, beforeStart, beforeStart)
	)

	for name, c := range map[string]struct {
		settings, before string
		looks            []string
		want             string
	}{
		"it has grown":             {"", complete, []string{storedMessages(60, 1, 60, beforeStart, afterStart)}, ""},
		"it is refilled":           {"", complete, []string{storedMessages(60, 1, 60, afterStart, afterStart)}, lost},
		"it is refilled exactly":   {`, "max_age": 1`, trimmed, []string{storedMessages(1, 50, 50, afterStart, afterStart)}, lost},
		"its first block is gone":  {"", complete, []string{storedMessages(51, 10, 60, `"2027-01-05T10:30:00Z"`, afterStart)}, lost},
		"a middle block is gone":   {"", complete, []string{storedMessages(51, 1, 60, beforeStart, afterStart)}, lost},
		"it is purged":             {"", complete, []string{storedMessages(5, 51, 55, afterStart, afterStart)}, ""},
		"a limit has trimmed it":   {`, "max_msgs": 50`, complete, []string{storedMessages(50, 11, 60, `"2027-01-05T10:30:00Z"`, afterStart)}, ""},
		"an object is replaced":    {`, "allow_rollup_hdrs": true`, complete, []string{storedMessages(51, 1, 60, beforeStart, afterStart)}, ""},
		"its owner deletes again":  {"", trimmed, []string{storedMessages(30, 21, 50, `"2027-01-05T10:30:00Z"`, beforeStart)}, ""},
		"its end is refilled late": {"", complete, []string{storedMessages(40, 1, 40, beforeStart, beforeStart), storedMessages(60, 1, 60, beforeStart, afterStart)}, lost},
		"a queue is consumed anew": {`, "max_age": 1`, trimmed, []string{storedMessages(0, 0, 0, noTime, noTime), storedMessages(0, 61, 60, noTime, afterStart)}, lost},
	} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		setOnlyStream(t, recording, c.settings, c.before)
		recorded := replay(recording)
		baseline := facts.NewBaseline(recorded.Facts(t.Context(), "a"))
		restartServerA(t, recording)

		var losses []string
		for _, state := range c.looks {
			setOnlyStream(t, recording, c.settings, state)
			losses = baseline.Compare(t.Context(), recorded, "a", toleratesNothing)
		}
		systemtest.Match(t, name, strings.Join(losses, "; "), c.want)

		// A resumed roll has only the journal.
		if len(c.looks) == 1 {
			stored := baseline.Store(1 << 20)
			resumed := stored.Baseline().Compare(t.Context(), replay(recording), "a", toleratesNothing)
			systemtest.Match(t, name+", after a resume", strings.Join(resumed, "; "), c.want)
		}
	}
}

func toleratesNothing(facts.Fact) bool { return false }

// setRaftLogs gives a the log of the metadata, and that of one stream. Both had committed 21 entries before the stop.
func setRaftLogs(recording *systemtest.Recording, ofMetadata, streamGroup, ofStream string) {
	page := recording.Nodes[0].Values[valueMonitor] + "/raftz"
	answer := func(account, group, log string) systemtest.Answer {
		return systemtest.Answer{Value: fmt.Appendf(nil, `{%q: {%q: {"committed": 21, "applied": 21, "wal": %s}}}`, account, group, log)}
	}
	recording.Answers[page] = answer("SYS", "_meta_", ofMetadata)
	recording.Answers[page+"?acc=APP"] = answer("APP", streamGroup, ofStream)
}

// The states are those that NATS 2.15.2 shows after restarts with and without its folder.
func TestServerThatItsPeersHaveRefilledHasLostItsStore(t *testing.T) {
	const inFiles, inMemory = "S-R3F-abc", "S-R3M-abc"
	var (
		old          = storedMessages(21, 1, 21, beforeStart, beforeStart)
		compacted    = storedMessages(0, 22, 21, noTime, beforeStart)
		continued    = storedMessages(5, 22, 26, afterStart, afterStart)
		replayed     = storedMessages(1, 21, 21, afterStart, afterStart)
		sameSnapshot = storedMessages(0, 22, 21, noTime, noTime)
		newSnapshot  = storedMessages(0, 31, 30, noTime, noTime)
	)

	for name, c := range map[string]struct {
		ofMetadata, group, ofStream string
		isAccepted, isLost          bool
	}{
		"idle":                         {ofMetadata: compacted, group: inFiles, ofStream: compacted},
		"busy":                         {ofMetadata: continued, group: inFiles, ofStream: continued},
		"far behind":                   {ofMetadata: newSnapshot, group: inFiles, ofStream: newSnapshot},
		"a stream in memory":           {ofMetadata: continued, group: inMemory, ofStream: replayed},
		"one log was reset":            {ofMetadata: compacted, group: inFiles, ofStream: replayed},
		"refilled by entries":          {ofMetadata: newSnapshot, group: inFiles, ofStream: replayed, isLost: true},
		"refilled by a snapshot":       {ofMetadata: sameSnapshot, group: inFiles, ofStream: continued, isLost: true},
		"the plan has listed the loss": {ofMetadata: newSnapshot, group: inFiles, ofStream: replayed, isAccepted: true},
	} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		setRaftLogs(recording, old, c.group, old)
		recorded := replay(recording).(*cluster)
		recorded.recipe.Tolerance = func(facts.Fact) bool { return c.isAccepted }

		losses := systemtest.Losses(t, recorded, "a", func() {
			restartServerA(t, recording)
			setRaftLogs(recording, c.ofMetadata, c.group, c.ofStream)
		})
		if (losses == factStore) != c.isLost || (!c.isLost && losses != "") {
			t.Errorf("%s: the losses are %q", name, losses)
		}

		// The evidence vanishes as soon as the server compacts its logs.
		setRaftLogs(recording, continued, c.group, continued)
		hasStore := strings.Contains(fmt.Sprint(recorded.Facts(t.Context(), "a").Facts), factStore)
		if hasStore == c.isLost {
			t.Errorf("%s: a later look finds the store: %t", name, hasStore)
		}
	}
}

func TestStreamThatAnOlderServerKeepsOfflineIsNotTakenForDeleted(t *testing.T) {
	for levelOfServer, want := range map[int]string{1: factAPILevel, 2: ""} {
		recording := systemtest.Load(t, "2.15.2/with-every-link")
		setOnlyStream(t, recording, `, "metadata": {"_nats.req.level": "2"}`, storedMessages(0, 0, 0, noTime, noTime))

		losses := systemtest.Losses(t, replay(recording), "a", func() {
			recording.Edit(t, streamsOfA, `"stream_detail"`, `"other"`)
			recording.Edit(t, streamsOfA, `"accounts": 2`, fmt.Sprintf(`$0, "api": {"level": %d}`, levelOfServer))
		})
		systemtest.Match(t, fmt.Sprint("level ", levelOfServer), losses, want)
	}
}
