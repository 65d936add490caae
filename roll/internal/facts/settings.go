package facts

import (
	"hash/maphash"
	"maps"
	"slices"
	"strings"
)

// This file compares all settings of a node. Unlike a fact, a setting has no better and no worse value: each difference
// counts, unless something explains it.

// Origin says who has chosen the value of a setting. It decides what an upgrade may do to it.
type Origin int

const (
	// OriginUnknown is for a system that does not tell its defaults from the operator's values. Each upgrade may add or
	// remove such a setting. Only one to another series may change it, because a patch release keeps the defaults.
	OriginUnknown Origin = iota
	// OriginOperator means that no upgrade excuses a difference.
	OriginOperator
	// OriginUnit is for a command line or an environment. Only a package that the roll itself installs may change those.
	OriginUnit
	// OriginProgram is for a default, and for a value that the program works out from other settings or from its machine.
	OriginProgram
)

// Setting is one setting of a running node.
type Setting struct {
	// Name is the system's name for it, with dots between the levels of a nested one. It must have no secret.
	Name string
	// Aliases are further names by which the operator can accept its change.
	Aliases []string
	// Value may be secret. A roll keeps only a keyed digest of it, and only in its memory.
	Value  string
	Origin Origin
	// IsPending is set if the system itself has announced that the next start changes the setting.
	IsPending bool
	// IsDigest is set for the system's own digest of its whole configuration, which it shows to anybody. Each accepted
	// change explains a new one.
	IsDigest bool
}

// Page holds all settings that one query reads.
type Page struct {
	// Kind is a noun in the plural, such as "flags". A node may lack a page in some role, and it is not compared then.
	Kind string
	// Version is that of the program which has the settings.
	Version  string
	Settings []Setting
	// MayGrow is set if the running program adds settings to the page by itself.
	MayGrow bool
	// Err is set if the page could not be read.
	Err error
}

// Add adds a setting that has no further properties.
func (p *Page) Add(name, value string, origin Origin, aliases ...string) {
	p.Settings = append(p.Settings, Setting{Name: name, Value: value, Origin: origin, Aliases: aliases})
}

// These are the ways in which a setting can differ.
const (
	wasAdded   = "added"
	wasRemoved = "removed"
	wasChanged = "changed"
	// wasHidden is for a whole page that can no longer be read.
	wasHidden = "unreadable"
)

// Change is a setting that differs after a restart. A journal stores it, so it has no value that may be secret.
type Change struct {
	Kind    string   `json:"kind"`
	Name    string   `json:"name"`
	Aliases []string `json:"aliases,omitempty"`
	How     string   `json:"how"`
	// IsDigest is as in Setting. FormerDigest is the value that such a setting had.
	IsDigest     bool   `json:"is_digest,omitempty"`
	FormerDigest string `json:"former_digest,omitempty"`

	whyHidden string
}

// Configuration holds the digests of a node's settings at one moment.
type Configuration struct{ pages []notedPage }

type notedPage struct {
	kind, version string
	mayGrow       bool
	err           error
	// settings is keyed by name.
	settings map[string]notedSetting
}

// notedSetting has no Value, unless it is a digest anyway.
type notedSetting struct {
	Setting

	digest uint64
}

// NoteConfiguration replaces the values by digests. Only configurations with the same key can be compared.
func NoteConfiguration(key maphash.Seed, pages []Page) Configuration {
	var noted Configuration
	for _, page := range pages {
		settings := map[string]notedSetting{}
		for _, setting := range page.Settings {
			digest := maphash.String(key, setting.Value)
			if !setting.IsDigest {
				setting.Value = ""
			}
			settings[setting.Name] = notedSetting{Setting: setting, digest: digest}
		}
		noted.pages = append(noted.pages, notedPage{kind: page.Kind, version: page.Version, mayGrow: page.MayGrow, err: page.Err, settings: settings})
	}
	return noted
}

// Kinds returns the kinds of the pages that were read.
func (c Configuration) Kinds() []string {
	var kinds []string
	for _, page := range c.pages {
		if page.err == nil {
			kinds = append(kinds, page.kind)
		}
	}
	return kinds
}

// NotCompared has a sentence for each cause for which pages were not read.
func (c Configuration) NotCompared() []string {
	var unread Set
	for _, page := range c.pages {
		if page.err != nil {
			unread.AddUnread(page.kind, page.err)
		}
	}
	return describeUnread(unread.Unread)
}

func (c Configuration) page(kind string) (_ notedPage, exists bool) {
	at := slices.IndexFunc(c.pages, func(page notedPage) bool { return page.kind == kind })
	if at < 0 {
		return notedPage{}, false
	}
	return c.pages[at], true
}

// lookUp returns nil if the node lacks the setting, and false if that is unknown.
func (c Configuration) lookUp(change Change) (_ *notedSetting, isKnown bool) {
	page, exists := c.page(change.Kind)
	return page.lookUp(change.Name), exists && page.err == nil
}

func (p notedPage) lookUp(name string) *notedSetting {
	if setting, exists := p.settings[name]; exists {
		return &setting
	}
	return nil
}

func areEqual(one, other *notedSetting) bool {
	if one == nil || other == nil {
		return one == other
	}
	return one.digest == other.digest
}

// ChangesUntil compares the configuration with a later one of the same node. It returns the changes that nothing explains,
// and those that the system has announced or that an upgrade has brought. isPatch is set if the roll installs packages.
func (c Configuration) ChangesUntil(later Configuration, isPatch bool) (unexplained, expected []Change) {
	for _, before := range c.pages {
		after, exists := later.page(before.kind)
		if before.err != nil || !exists {
			continue
		}
		if after.err != nil {
			unexplained = append(unexplained, Change{Kind: before.kind, Name: before.kind, How: wasHidden, whyHidden: after.err.Error()})
			continue
		}

		names := slices.Concat(slices.Collect(maps.Keys(before.settings)), slices.Collect(maps.Keys(after.settings)))
		slices.Sort(names)
		restart := restartOfProgram{formerVersion: before.version, version: after.version, isPatch: isPatch}

		for _, name := range slices.Compact(names) {
			former, present := before.lookUp(name), after.lookUp(name)
			switch {
			case areEqual(former, present), former == nil && before.mayGrow:
			case restart.explains(former, present):
				expected = append(expected, changeOf(before.kind, former, present))
			default:
				unexplained = append(unexplained, changeOf(before.kind, former, present))
			}
		}
	}
	return unexplained, expected
}

// changeOf describes the difference between two settings, of which one may be nil.
func changeOf(kind string, former, present *notedSetting) Change {
	if former == nil {
		return Change{Kind: kind, Name: present.Name, Aliases: present.Aliases, How: wasAdded, IsDigest: present.IsDigest}
	}

	change := Change{Kind: kind, Name: former.Name, Aliases: former.Aliases, How: wasChanged, IsDigest: former.IsDigest, FormerDigest: former.Value}
	if present == nil {
		change.How = wasRemoved
	}
	return change
}

// restartOfProgram says what has happened to the program that has a page.
type restartOfProgram struct {
	formerVersion, version string
	isPatch                bool
}

// explains reports whether a difference needs nobody's consent. One of the settings may be nil.
func (r restartOfProgram) explains(former, present *notedSetting) bool {
	if former != nil && former.IsPending {
		return true
	}
	hasOnly := func(origin Origin) bool {
		return (former == nil || former.Origin == origin) && (present == nil || present.Origin == origin)
	}
	isUpgrade := r.version != r.formerVersion

	switch {
	case hasOnly(OriginProgram):
		return true
	case hasOnly(OriginUnit):
		return isUpgrade && r.isPatch
	case !hasOnly(OriginUnknown):
		return false
	case former == nil || present == nil:
		return isUpgrade
	}
	return !former.IsDigest && seriesOf(r.version) != seriesOf(r.formerVersion)
}

// seriesOf returns "9.1" for "9.1.2".
func seriesOf(version string) string {
	numbers := strings.Split(version, ".")
	return strings.Join(numbers[:min(len(numbers), 2)], ".")
}

// Span holds the configurations of one node at the beginning and at the end of a restart.
type Span struct{ Before, After Configuration }

// Explains reports whether the span of a node that has kept running shows a change to be one of the whole cluster. That is
// so if it has got the same value, or awaits a new one. In a setting in which the nodes differ, any new value counts.
func (s Span) Explains(change Change, restarted Span) bool {
	former, wasKnown := s.Before.lookUp(change)
	present, isKnown := s.After.lookUp(change)
	if !wasKnown || !isKnown || change.How == wasHidden {
		return false
	}
	if present != nil && present.IsPending {
		return true
	}

	formerOfRestarted, _ := restarted.Before.lookUp(change)
	presentOfRestarted, _ := restarted.After.lookUp(change)
	return !areEqual(former, present) && (areEqual(present, presentOfRestarted) || !areEqual(former, formerOfRestarted))
}

// HasUndone reports whether a node is known to be rid of a change whose former value is forgotten, as it is after a
// resume. A value counts as the former one if one of the other nodes has it.
func (c Configuration) HasUndone(change Change, others []Configuration) bool {
	present, isKnown := c.lookUp(change)
	switch {
	case !isKnown:
		return false
	case change.How == wasHidden:
		return true
	case change.How == wasAdded:
		return present == nil
	case present == nil:
		return false
	case change.IsDigest:
		return present.Value == change.FormerDigest
	case change.How == wasRemoved:
		return true
	}

	return slices.ContainsFunc(others, func(other Configuration) bool {
		theirs, _ := other.lookUp(change)
		return areEqual(present, theirs)
	})
}

// Unaccepted returns the changes of which the operator has accepted no name. namesAny is set if the roll was started in
// order to change something, which explains a new digest.
func Unaccepted(changes []Change, accepts func(name string) bool, namesAny bool) []Change {
	return slices.DeleteFunc(slices.Clone(changes), func(change Change) bool {
		return accepts(change.Name) || slices.ContainsFunc(change.Aliases, accepts) || (change.IsDigest && namesAny)
	})
}

// NamesOf returns the names of the changed settings. Two pages may show the same one, which it names once.
func NamesOf(changes []Change) []string {
	var names []string
	for _, change := range changes {
		if !slices.Contains(names, change.Name) {
			names = append(names, change.Name)
		}
	}
	return names
}

// DescribeChanges is like NamesOf, but also says what has happened to a setting, unless it only has another value.
func DescribeChanges(changes []Change) []string {
	var phrases []string
	for _, name := range NamesOf(changes) {
		change := changes[slices.IndexFunc(changes, func(each Change) bool { return each.Name == name })]
		switch {
		case change.whyHidden != "":
			name += " (unreadable: " + change.whyHidden + ")"
		case change.How != wasChanged:
			name += " (" + change.How + ")"
		}
		phrases = append(phrases, name)
	}
	return phrases
}

// IsOfWholePage reports whether the change is that a page can no longer be read. No name of a setting covers that.
func (c Change) IsOfWholePage() bool { return c.How == wasHidden }
