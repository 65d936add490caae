package patroni

import (
	"fmt"
	"slices"
	"strings"

	"tidal/roll/internal/facts"
)

// valueAccepts is the recipe's value that lists the topics whose obstacles the operator has accepted.
const valueAccepts = "switchover_accepts"

// topic names a group of obstacles that the operator can accept.
type topic string

const (
	topicArchive        topic = "archive"
	topicCollations     topic = "collations"
	topicConsumers      topic = "consumers"
	topicHostRules      topic = "pg_hba"
	topicLibraries      topic = "libraries"
	topicLogins         topic = "logins"
	topicRestoreCommand topic = "restore_command"
	topicSettings       topic = "settings"
	topicSlots          topic = "slots"
)

func allTopics() []topic {
	return []topic{topicArchive, topicCollations, topicConsumers, topicHostRules, topicLibraries, topicLogins, topicRestoreCommand, topicSettings, topicSlots}
}

// obstacle is a reason against the stop of a leader, although the cluster replicates.
type obstacle struct {
	// topic is empty if the operator cannot accept the obstacle.
	topic  topic
	reason string
	remedy string
	// fact is set if the successor lacks something that a roll also compares across a restart.
	fact facts.Fact
}

// hint returns the ways on.
func (o obstacle) hint() string {
	if o.topic == "" {
		return o.remedy
	}
	return fmt.Sprintf("%s. To go on all the same, add %s = %q to the values of the recipe", o.remedy, valueAccepts, o.topic)
}

// wordsOf splits a value of the recipe such as "archive, slots".
func wordsOf(list string) []string { return strings.Fields(strings.ReplaceAll(list, ",", " ")) }

func checkAcceptedTopics(list string) error {
	for _, word := range wordsOf(list) {
		if !slices.Contains(allTopics(), topic(word)) {
			return fmt.Errorf("%s has %q: want some of %q", valueAccepts, word, allTopics())
		}
	}
	return nil
}

// accepts reports whether the operator has accepted an obstacle to the stop of the leader. Whoever has accepted that the
// replicas lose a fact need not accept again that they lack it.
func (s *snapshot) accepts(o obstacle) bool {
	isAcceptedLoss := o.fact.Name != "" && s.acceptsLoss(o.fact)
	return isAcceptedLoss || slices.Contains(s.acceptedTopics, string(o.topic))
}

// firstUnaccepted returns the first obstacle that the recipe does not accept, or nil.
func (s *snapshot) firstUnaccepted(obstacles []obstacle) *obstacle {
	at := slices.IndexFunc(obstacles, func(o obstacle) bool { return !s.accepts(o) })
	if at < 0 {
		return nil
	}
	return &obstacles[at]
}
