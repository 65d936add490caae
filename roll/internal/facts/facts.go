package facts

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
)

// Fact is one thing that a node has, such as a user, a link to a peer, or a setting that keeps data.
type Fact struct {
	// Kind is a noun in the plural that names a group of facts which one query reads, such as "users".
	Kind string
	// Name identifies the fact within its kind, and continues the sentence "Node a has lost". An example is "the user
	// app". It must not depend on the node's role or on its process, and must have no secret, because the journal stores
	// it. If the operator accepts a loss, that holds for the same name on all nodes, so a name should not have the node's own
	// id or address.
	Name string
	// Level is for a fact that has an order, such as the last sequence number of a stream. A lower level is a loss, and
	// a higher one is none.
	Level int64
	// Secret is a digest of something that must stay equal and must not be stored, such as a password. It never leaves
	// the memory of the roll.
	Secret string
	// Settings names the settings on which the fact depends, with spaces between them. Whoever accepts the change of one
	// also accepts the loss of the fact.
	Settings string
}

// KindTrust is the kind of the authorities whose clients a node admits. A delivery of certificates may change those.
const KindTrust = "trusted authorities"

// Unread says why a kind of facts could not be read.
type Unread struct {
	Kind string
	// Why continues the sentence "The users were not compared, because". If tidal lacks a right, it names that right.
	Why string
}

// Set is the result of one look at a node. Its most important facts come first, because the journal has room for only
// about a hundred.
type Set struct {
	Facts  []Fact
	Unread []Unread
	// Failures has the cause for each attempt that has failed, by the name of its fact.
	Failures map[string]string
}

// Add adds a fact that has neither a level nor a secret.
func (s *Set) Add(kind, name string) { s.Facts = append(s.Facts, Fact{Kind: kind, Name: name}) }

// AddIf is like Add, but does nothing unless the node has the fact.
func (s *Set) AddIf(has bool, kind, name string) {
	if has {
		s.Add(kind, name)
	}
}

// AddLevel adds a fact that has a level.
func (s *Set) AddLevel(kind, name string, level int64) {
	s.Facts = append(s.Facts, Fact{Kind: kind, Name: name, Level: level})
}

// AddAttempt adds the fact that an attempt has succeeded, such as a login, or else notes why it has failed.
func (s *Set) AddAttempt(kind, name string, failure error) {
	if failure == nil {
		s.Add(kind, name)
		return
	}

	if s.Failures == nil {
		s.Failures = map[string]string{}
	}
	s.Failures[name] = failure.Error()
}

// Append adds all that another set has.
func (s *Set) Append(other Set) {
	s.Facts = append(s.Facts, other.Facts...)
	s.Unread = append(s.Unread, other.Unread...)

	if s.Failures == nil {
		s.Failures = map[string]string{}
	}
	maps.Copy(s.Failures, other.Failures)
}

// LevelOf turns a count or a sequence number into a level.
func LevelOf(number uint64) int64 { return int64(min(number, math.MaxInt64)) }

// AddUnread notes that a kind could not be read.
func (s *Set) AddUnread(kind string, why error) {
	s.Unread = append(s.Unread, Unread{Kind: kind, Why: why.Error()})
}

// WhyUnread returns the reason why a kind could not be read, or "" if it was read.
func (s *Set) WhyUnread(kind string) string {
	at := slices.IndexFunc(s.Unread, func(unread Unread) bool { return unread.Kind == kind })
	if at < 0 {
		return ""
	}
	return s.Unread[at].Why
}

// Missing is a fact that a node had before its stop, and does not have now.
type Missing struct {
	// Fact is the fact as it was. Its Secret is empty if the roll was resumed since.
	Fact

	// Now is set if the node still has the fact, but with a lower level or another secret.
	Now *Fact
	// Failure is set if the fact is an attempt that fails now.
	Failure string
}

// Source reads the facts of nodes. Its methods are safe for concurrent use.
type Source interface {
	// Facts looks at a node, and changes nothing. What it cannot read is in the result's Unread, also if the node does
	// not answer at all.
	Facts(ctx context.Context, node string) Set

	// Unexplained returns those of the missing facts that normal life does not explain. For example, a stream that an
	// application has deleted meanwhile is gone from the whole cluster, and is no loss of this node. If it cannot find
	// that out, it returns the fact.
	Unexplained(ctx context.Context, node string, missing []Missing) []Missing
}

// Stored is a baseline as a journal has it, for a roll that is resumed. It has no secrets, and may lack facts.
type Stored struct {
	Groups      []Group  `json:"groups,omitempty"`
	NotCompared []string `json:"not_compared,omitempty"`
	// Omitted lists the kinds of which the journal lacks facts, because it has no room for them.
	Omitted []string `json:"omitted,omitempty"`
}

// Store returns the baseline with as many facts as fit into about so many bytes of JSON. The losses come first, so that
// a resumed roll still sees them.
func (b *Baseline) Store(room int) Stored {
	stored := Stored{NotCompared: b.NotCompared}
	for _, group := range b.Groups {
		stored.Groups = append(stored.Groups, Group{Kind: group.Kind, IsLostWhole: group.IsLostWhole, HasUnlistedLosses: group.HasUnlistedLosses})
	}

	for _, storesLosses := range []bool{true, false} {
		for i, group := range b.Groups {
			for _, noted := range group.Facts {
				if noted.IsLost == storesLosses {
					room = stored.add(i, noted, room)
				}
			}
		}
	}
	return stored
}

// add adds a fact to a group if there is room for it, and returns the room that is left.
func (s *Stored) add(groupIndex int, noted Noted, room int) int {
	group := &s.Groups[groupIndex]
	if room > 0 {
		encoded, _ := json.Marshal(noted) //nolint:errchkjson // Strings, numbers and booleans cannot fail.
		room -= len(encoded) + len(",")
	}
	if room > 0 {
		noted.secret = ""
		group.Facts = append(group.Facts, noted)
		return room
	}

	group.HasUnlistedLosses = group.HasUnlistedLosses || noted.IsLost
	if !slices.Contains(s.Omitted, group.Kind) {
		s.Omitted = append(s.Omitted, group.Kind)
	}
	return 0
}

// Baseline returns what a resumed roll can compare, and notes what it cannot.
func (s *Stored) Baseline() *Baseline {
	baseline := &Baseline{NotCompared: s.NotCompared}
	note := func(format, kind string) {
		if sentence := fmt.Sprintf(format, kind); !slices.Contains(baseline.NotCompared, sentence) {
			baseline.NotCompared = append(baseline.NotCompared, sentence)
		}
	}

	// A journal of 0.8.0 has chosen settings as facts. No source names those any more, so all would seem to be lost.
	for _, group := range s.Groups {
		if slices.Contains([]string{"settings", "preloaded libraries", "quotas"}, group.Kind) {
			note("the %s, because an older tidal has noted them", group.Kind)
		} else {
			baseline.Groups = append(baseline.Groups, group)
		}
	}

	for _, kind := range s.Omitted {
		note("some of the %s, because the roll was resumed, and its journal has no room for all", kind)
	}
	for _, group := range baseline.Groups {
		if slices.ContainsFunc(group.Facts, func(noted Noted) bool { return noted.HasSecret && !noted.IsLost }) {
			note("some values of the %s, because the roll was resumed, and its journal holds no passwords or ids", group.Kind)
		}
	}
	return baseline
}
