package nats

import (
	"strings"
	"sync"
	"time"

	"tidal/roll/internal/facts"
)

// A stream whose files are lost begins again at sequence 1, and its publishers soon take it past its former sequence. So
// this file also compares which messages a stream with one replica has. No other replica can show that.

// The names of these facts begin with one of two phrases. The first is for a stream that has never lacked a message.
const (
	factAllMessages = "all messages since "
	factMessages    = "the messages since "
)

// addMessages adds the fact about the messages of a group, if that is a stream with one replica and some messages. Its
// name has the time of the first one, so that a resumed roll can compare it too.
func (c *cluster) addMessages(set *facts.Set, g *group) {
	stored := g.replicas[0].stored
	if !g.isStream() || g.memberCount() > 1 || stored.Messages == 0 {
		return
	}

	beginning := factMessages
	if stored.Messages == stored.LastSequence && !g.streamConfig.dropsMessages() {
		beginning = factAllMessages
	}
	name := beginning + stored.FirstTime.UTC().Format(time.RFC3339Nano) + " of " + g.String()
	if !c.losses.hasEverShown(g.replicas[0].server.info.Value.ID, name, false) {
		set.AddLevel(kindStreams, name, facts.LevelOf(stored.LastSequence))
	}
}

// streamOfMessages returns the name of the fact about the stream itself, if a fact is about its messages.
func streamOfMessages(fact facts.Fact) (name string, isAboutMessages bool) {
	if !strings.HasPrefix(fact.Name, factAllMessages) && !strings.HasPrefix(fact.Name, factMessages) {
		return "", false
	}
	_, stream, _ := strings.Cut(fact.Name, " of ")
	return "the " + stream, true
}

// hasKeptMessages reports whether limits, consumers or a purge explain that a stream has other messages than before.
func (g *group) hasKeptMessages(before facts.Fact, serverStart time.Time) bool {
	stored := g.replicas[0].stored
	if facts.LevelOf(stored.LastSequence) < before.Level {
		return false
	}

	hasFormerSequence := stored.Messages > 0 && facts.LevelOf(stored.FirstSequence) <= before.Level
	if !hasFormerSequence {
		return true // All former messages have left in an orderly way.
	}

	// The sequence was taken before the stop, so a message under it that is newer than the start has replaced another.
	if stored.FirstTime.After(serverStart) {
		return false
	}

	// Nobody has ever deleted a single message of this stream, so it is unlikely that somebody began during the restart.
	wasComplete := strings.HasPrefix(before.Name, factAllMessages)
	return !wasComplete || g.streamConfig.dropsMessages() || stored.Messages == stored.LastSequence
}

// lossMemory keeps the losses that one process of a server has shown. The comparison waits for a server to regain its
// facts, and in that time new messages can hide that the old ones are gone. It is safe for concurrent use.
type lossMemory struct {
	mu     sync.Mutex
	losses map[serverFact]bool
}

// serverFact identifies a fact of one process of a server.
type serverFact struct{ serverID, name string }

// hasEverShown notes a loss if isShown is set, and reports whether the process has shown it at any look.
func (m *lossMemory) hasEverShown(serverID, name string, isShown bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.losses == nil {
		m.losses = map[serverFact]bool{}
	}

	loss := serverFact{serverID: serverID, name: name}
	if isShown {
		m.losses[loss] = true
	}
	return m.losses[loss]
}
