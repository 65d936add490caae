package pending

import (
	"cmp"
	"slices"
	"strings"

	"tidal/node/kit/escape"
	"tidal/node/kit/phrase"
	"tidal/node/kit/shelltext"
)

// Change is an input that has changed since the processes of some nodes have read it.
type Change struct {
	Nodes []string `json:"nodes,omitempty"`
	// File is an absolute path. It is empty if the system names only the settings.
	File string `json:"file,omitempty"`
	// Settings names those that differ.
	Settings []string `json:"settings,omitempty"`
	// HasUnnamedPart is set if the file may differ in more than Settings, so that only its own name accepts it.
	HasUnnamedPart bool `json:"unnamed_part,omitempty"`
	// MadeBy is set for a change that needs no flag. It is one of the constants below.
	MadeBy string `json:"made_by,omitempty"`
}

// These are the values of Change.MadeBy.
const (
	ByPackage  = "a package"
	ByDelivery = "tidal"
	ByPatroni  = "Patroni"
)

// Names returns the narrowest values of --change that accept the change.
func (c *Change) Names() []string {
	if c.HasUnnamedPart {
		return []string{c.File}
	}
	return c.Settings
}

// Subject says what differs, as in "max_payload in /etc/nats.conf".
func (c *Change) Subject() string {
	subject := strings.Join(c.Settings, ", ")
	switch {
	case subject == "":
		subject = c.File
	case c.HasUnnamedPart:
		subject += " and possibly more in " + c.File
	case c.File != "":
		subject += " in " + c.File
	}

	if c.MadeBy != "" {
		subject += ", by " + c.MadeBy
	}
	return escape.Controls(subject)
}

// String returns the subject with its nodes.
func (c *Change) String() string { return c.Subject() + " (" + nodesText(c.Nodes) + ")" }

func nodesText(nodes []string) string {
	if len(nodes) == 1 {
		return "node " + nodes[0]
	}
	return "nodes " + phrase.FirstNames(slices.Sorted(slices.Values(nodes)))
}

// Look is what tidal has found out about the inputs of one node.
type Look struct {
	Changes []Change
	// Rewritten lists the files that were written after the process had read them, and whose former content is unknown.
	Rewritten []string
	// Unread has the cause for each part of the inputs that tidal could not read.
	Unread []string
	// Names lists all files and settings that the node is known to have, in order to find a misspelt one.
	Names []string
}

// Add joins another look at the same node to l.
func (l *Look) Add(other Look) {
	l.Changes = append(l.Changes, other.Changes...)
	l.Rewritten = append(l.Rewritten, other.Rewritten...)
	l.Unread = append(l.Unread, other.Unread...)
	l.Names = append(l.Names, other.Names...)
}

// Summary joins the looks at several nodes. Nodes with the same result share an entry.
type Summary struct {
	Changes []Change
	// Rewritten has only files and nodes.
	Rewritten []Change
	// Unread is the first cause of a gap, with its node.
	Unread string
	Names  []string
}

// Add takes in the look at a node.
func (s *Summary) Add(node string, look Look) {
	for _, change := range look.Changes {
		s.Changes = addChange(s.Changes, change, node)
	}
	for _, file := range look.Rewritten {
		s.Rewritten = addChange(s.Rewritten, Change{File: file}, node)
	}
	if len(look.Unread) > 0 {
		s.Unread = cmp.Or(s.Unread, "on node "+node+": "+look.Unread[0])
	}
	s.Names = append(s.Names, look.Names...)
}

func addChange(changes []Change, change Change, node string) []Change {
	at := slices.IndexFunc(changes, func(listed Change) bool { return listed.Subject() == change.Subject() })
	if at < 0 {
		change.Nodes = []string{node}
		return append(changes, change)
	}

	if !slices.Contains(changes[at].Nodes, node) {
		changes[at].Nodes = append(changes[at].Nodes, node)
	}
	return changes
}

// DescribeRewritten says that some files cannot be judged.
func DescribeRewritten(files []Change) string {
	return "it is unknown whether a restart would load a change, because these were written after the process had read them: " + List(files)
}

// List describes some changes in one line.
func List(changes []Change) string {
	var texts []string
	for i := range changes {
		texts = append(texts, changes[i].String())
	}
	return strings.Join(texts, "; ")
}

// NamesOf returns the values of --change that accept all of some changes.
func NamesOf(changes []Change) []string {
	var names []string
	for i := range changes {
		names = append(names, changes[i].Names()...)
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

// WithFlags returns a command for a shell, with a flag --change for each of some names.
func WithFlags(command, names []string) string {
	words := slices.Clone(command)
	for _, name := range names {
		words = append(words, "--change", name)
	}
	return escape.Controls(shelltext.Join(words))
}
