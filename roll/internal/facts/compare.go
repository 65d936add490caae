package facts

import (
	"context"
	"fmt"
	"slices"
	"strings"
)

// Baseline holds one source's facts about a node from before its stop.
type Baseline struct {
	Groups []Group
	// NotCompared has a sentence for each thing that the comparison leaves out.
	NotCompared []string
}

// Group holds the facts of one kind.
type Group struct {
	Kind  string  `json:"kind"`
	Facts []Noted `json:"facts"`
	// IsLostWhole is set if the last comparison could not read the kind. HasUnlistedLosses is set if the journal had no
	// room for all of its losses. In both cases the operator accepts the whole kind.
	IsLostWhole       bool `json:"lost_whole,omitempty"`
	HasUnlistedLosses bool `json:"unlisted_losses,omitempty"`
}

// Noted is a fact in a baseline. Its JSON has no secret.
type Noted struct {
	Name      string `json:"name"`
	Level     int64  `json:"level,omitempty"`
	HasSecret bool   `json:"has_secret,omitempty"`
	Settings  string `json:"settings,omitempty"`
	// IsLost is the result of the last comparison.
	IsLost bool `json:"lost,omitempty"`

	secret string // It is empty after a resume.
}

// NewBaseline groups the facts of a set by their kinds, and keeps their order.
func NewBaseline(set Set) *Baseline {
	baseline := &Baseline{NotCompared: describeUnread(set.Unread)}

	for _, fact := range set.Facts {
		at := slices.IndexFunc(baseline.Groups, func(group Group) bool { return group.Kind == fact.Kind })
		if at < 0 {
			at = len(baseline.Groups)
			baseline.Groups = append(baseline.Groups, Group{Kind: fact.Kind})
		}

		noted := Noted{Name: fact.Name, Level: fact.Level, HasSecret: fact.Secret != "", Settings: fact.Settings, secret: fact.Secret}
		baseline.Groups[at].Facts = append(baseline.Groups[at].Facts, noted)
	}
	return baseline
}

// describeUnread returns one sentence for each cause, because a node that is down has the same cause for all kinds.
func describeUnread(all []Unread) []string {
	var causes []string
	kindsByCause := map[string][]string{}
	for _, unread := range all {
		if kindsByCause[unread.Why] == nil {
			causes = append(causes, unread.Why)
		}
		kindsByCause[unread.Why] = append(kindsByCause[unread.Why], unread.Kind)
	}

	var sentences []string
	for _, cause := range causes {
		sentences = append(sentences, fmt.Sprintf("the %s, because %s", strings.Join(kindsByCause[cause], ", "), cause))
	}
	return sentences
}

// Kinds returns the kinds of which the baseline has facts.
func (b *Baseline) Kinds() []string {
	var kinds []string
	for _, group := range b.Groups {
		kinds = append(kinds, group.Kind)
	}
	return kinds
}

// Tolerance reports whether the operator has accepted the loss of a fact. An empty name asks about the whole kind.
type Tolerance func(Fact) bool

// Compare looks at the node again. It marks what the node has lost, and returns a phrase for each loss, which continues
// the sentence "Node a has lost".
func (b *Baseline) Compare(ctx context.Context, source Source, node string, tolerates Tolerance) (losses []string) {
	now := source.Facts(ctx, node)
	present := map[key]*Fact{}
	for i, fact := range now.Facts {
		present[key{fact.Kind, fact.Name}] = &now.Facts[i]
	}

	var missing []Missing
	for i := range b.Groups {
		group := &b.Groups[i]
		whyUnread := now.WhyUnread(group.Kind)

		// tidal could read the kind before the stop. So the node has lost at least the right or the port for that.
		group.IsLostWhole = whyUnread != "" && !tolerates(Fact{Kind: group.Kind})
		if group.IsLostWhole {
			losses = append(losses, fmt.Sprintf("the means to read its %s (%s)", group.Kind, whyUnread))
		}
		if whyUnread == "" {
			missing = append(missing, group.missingFrom(present, now.Failures, tolerates)...)
		}
	}
	if len(missing) > 0 {
		missing = source.Unexplained(ctx, node, missing)
	}

	isLost := map[key]bool{}
	for _, fact := range missing {
		isLost[key{fact.Kind, fact.Name}] = true
		losses = append(losses, fact.phrase())
	}
	for i := range b.Groups {
		// A secret that was lost must stay so while its kind cannot be read, because nothing else remembers that.
		if !b.Groups[i].IsLostWhole {
			b.Groups[i].markLosses(isLost)
		}
	}
	return losses
}

type key struct{ kind, name string }

func (g *Group) missingFrom(present map[key]*Fact, failures map[string]string, tolerates Tolerance) []Missing {
	var missing []Missing
	for _, noted := range g.Facts {
		former := Fact{Kind: g.Kind, Name: noted.Name, Level: noted.Level, Secret: noted.secret, Settings: noted.Settings}
		now := present[key{g.Kind, noted.Name}]
		if !noted.isKeptBy(now) && !tolerates(former) {
			missing = append(missing, Missing{Fact: former, Now: now, Failure: failures[noted.Name]})
		}
	}
	return missing
}

// isKeptBy reports whether the present fact, which may be nil, is at least what the node had.
func (n Noted) isKeptBy(now *Fact) bool {
	if now == nil || now.Level < n.Level {
		return false
	}

	// After a resume the former secret is unknown. One that was lost is not known to be back.
	if n.HasSecret && n.secret == "" {
		return !n.IsLost
	}
	return !n.HasSecret || n.secret == now.Secret
}

func (g *Group) markLosses(isLost map[key]bool) {
	for i := range g.Facts {
		g.Facts[i].IsLost = isLost[key{g.Kind, g.Facts[i].Name}]
	}
}

func (m Missing) phrase() string {
	switch {
	case m.Failure != "":
		return fmt.Sprintf("%s (%s)", m.Name, m.Failure)
	case m.Now == nil:
		return m.Name
	case m.Now.Level < m.Level:
		return fmt.Sprintf("%s (it was at %d, and is at %d now)", m.Name, m.Level, m.Now.Level)
	}
	return m.Name + " (it has another value now)"
}

// Losses returns the facts that the last comparison has marked as lost, without the others.
func (b *Baseline) Losses() []Group {
	var groups []Group
	for _, group := range b.Groups {
		lost := slices.DeleteFunc(slices.Clone(group.Facts), func(noted Noted) bool { return !noted.IsLost })
		if group.IsLostWhole || (group.HasUnlistedLosses && len(lost) > 0) {
			groups = append(groups, Group{Kind: group.Kind, IsLostWhole: true})
		} else if len(lost) > 0 {
			groups = append(groups, Group{Kind: group.Kind, Facts: lost})
		}
	}
	return groups
}

// Covers reports whether the groups that Losses has returned have a fact, or its whole kind.
func Covers(losses []Group, kind, name string) bool {
	return slices.ContainsFunc(losses, func(group Group) bool {
		hasFact := slices.ContainsFunc(group.Facts, func(noted Noted) bool { return noted.Name == name })
		return group.Kind == kind && (group.IsLostWhole || hasFact)
	})
}

// Describe names the losses that Losses has returned.
func Describe(losses []Group) []string {
	var names []string
	for _, group := range losses {
		if group.IsLostWhole {
			names = append(names, "any of the "+group.Kind)
		}
		for _, noted := range group.Facts {
			names = append(names, noted.Name)
		}
	}
	return names
}

// IsAbout reports whether the name of a fact ends with a subject. For example, "the consumer C of stream A" is about
// "stream A", and "the stream A in account X" is not.
func IsAbout(name, subject string) bool { return strings.HasSuffix(" "+name, " "+subject) }
