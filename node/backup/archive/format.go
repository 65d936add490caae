package archive

import (
	"cmp"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// These are the versions of the archive's format. Each object is written in the lowest version that
// can hold its content, so that earlier releases can read as much as possible.
const (
	firstFormat = 1
	scanFormat  = 2 // needed for a segment with changes of tables without history
	format      = scanFormat
)

// wholeRun takes the place of a segment number in manifest.Follows. It means that the new run
// supersedes all segments of the other run, however many there are.
const wholeRun = -1

// manifest is the content of base.json. It is not encrypted.
type manifest struct {
	Format    int           `json:"tidal_archive_base"`
	Cluster   string        `json:"cluster"`
	ClusterID api.ClusterID `json:"cluster_id"`
	Run       string        `json:"run"`
	Parts     []part        `json:"parts"`
	Tables    int           `json:"tables"`
	Plain     []string      `json:"without_history,omitempty"`
	Missing   []string      `json:"missing,omitempty"`

	// Release 0.4.0 wrote none of these fields.

	Scans bool `json:"scans,omitempty"` // the segments also hold the changes of tables without history
	// Follows maps the name of each other run to the number of its last segment when this run
	// began. This lets a reader order the runs without trusting any clock.
	Follows map[string]int `json:"follows,omitempty"`
	Keys    []string       `json:"keys,omitempty"` // the first characters of the recipients

	// Release 0.5.0 wrote neither of the next two fields. With them, a reader can tell whether a
	// missing run was pruned or lost.

	// Runs holds the sorted names of the runs that existed when this one began.
	Runs []string `json:"runs,omitempty"`
	// Keep is the archiver's retention in seconds. It is 0 if the archiver deletes no runs.
	Keep int64 `json:"keep_seconds,omitempty"`
}

// note is an unencrypted status report of an archiver, so that a run's health can be read without
// the key. Only the last note of a run counts, and a restore does not need it.
type note struct {
	Format  int `json:"tidal_archive_note"`
	Segment int `json:"segment,omitempty"` // the first segment to which Oldest applies
	Oldest  lag `json:"oldest,omitzero"`   // the table that is furthest behind in a partial segment
	// Copies holds the size of each part of the later table copies, by object name. A restore needs
	// these parts in addition to the base.
	Copies map[string]int64 `json:"copies,omitempty"`
	// Counted is a number of segments from the start of the run, and Bytes is their total size.
	Counted int    `json:"counted,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	Stalled string `json:"stalled,omitempty"` // why no segment is stored
	Fault   string `json:"fault,omitempty"`   // as in Verdict
	// Reached holds the positions of the most recently changed tables. If the next base finds one
	// of them at an earlier position, the cluster went back in time between the runs.
	Reached map[api.TableID]tablePosition `json:"reached,omitempty"`
}

// tablePosition says how far a table has come. One of its fields is set.
type tablePosition struct {
	Revision uint64 `json:"revision,omitempty"` // set for a history table
	Index    uint64 `json:"index,omitempty"`    // the raft log index of a table without history
}

func (p tablePosition) isBefore(other tablePosition) bool {
	if p.Revision != 0 {
		return p.Revision < other.Revision
	}
	return p.Index != 0 && p.Index < other.Index
}

func (n *note) isEmpty() bool {
	return n.Segment == 0 && n.Counted == 0 && len(n.Copies) == 0 && n.Stalled == "" && n.Fault == ""
}

// lag describes a table that is behind.
type lag struct {
	Table string `json:"table"`
	Cause string `json:"cause"`
	// Since is the time up to which the run has the table's writes. It is zero if the run has none
	// of them.
	Since time.Time `json:"since,omitzero"`
}

// isWhole reports whether the base has at least one table and lacks none, so that earlier runs may
// be pruned.
func (m *manifest) isWhole() bool { return m.Tables > 0 && len(m.Missing) == 0 }

// mayLack reports whether the base may have failed to read the named table. If so, the table's
// absence from the base does not prove that it was created later.
func (m *manifest) mayLack(table string) bool {
	return slices.Contains(m.Missing, table) || slices.Contains(m.Missing, backup.TableList)
}

// header is the first line of a segment.
type header struct {
	Format   int       `json:"tidal_archive"`
	Run      string    `json:"run"`
	Number   int       `json:"number"`
	Time     time.Time `json:"time"`
	Previous string    `json:"previous"` // checksum of the segment before, or of the manifest
	// Idle is the time of the last round since the previous segment that found no changes. The
	// cluster was unchanged up to that time. It is zero if there was no such round.
	Idle time.Time `json:"idle_until,omitzero"`
	// Seal marks an empty segment. It lets a reader notice if the segment before it is lost.
	Seal bool `json:"seal,omitempty"`
}

// line is one line of a segment after its header. Exactly one of its fields is set.
type line struct {
	Settings *Settings   `json:"settings,omitempty"`
	Copy     *tableCopy  `json:"copy,omitempty"`
	Table    api.TableID `json:"table,omitempty"` // the lines up to the next such line are about this table
	// Revision begins a revision, whose rows follow. The line is repeated if a revision is written
	// in several pieces.
	Revision *revision      `json:"revision,omitempty"`
	Through  int64          `json:"through,omitempty"` // this revision is complete
	Behind   *backup.Gap    `json:"behind,omitempty"`  // the table has not reached the segment's time
	Dropped  api.TableID    `json:"dropped,omitempty"`
	End      *trailer       `json:"end,omitempty"`
	Lease    *api.LeaseTerm `json:"-"` // the lease of the next row, encoded as in a backup
	Row      *api.Change    `json:"-"` // encoded as in a backup
}

// Settings are the state of a cluster besides its rows.
type Settings struct {
	Access       []api.Access           `json:"access,omitempty"`
	Marks        *backup.Marks          `json:"marks,omitempty"`
	Certificates *backup.Certificates   `json:"certificates,omitempty"`
	History      map[string]api.History `json:"history,omitempty"` // the retention of each history table
}

// applyTo copies the settings of one table from s into source. The retention is taken from
// s.History, because releases up to 0.5.0 did not store it in s.Marks.
func (s *Settings) applyTo(source *backup.Source) {
	if source.History != "" {
		source.History = cmp.Or(s.History[source.Name], source.History)
	}
	s.Marks.ApplyTo(source)
}

// tableCopy describes a backup within a run. It is either the base, or a later full copy of some
// tables; copier explains when such a copy is needed.
type tableCopy struct {
	Parts  []part        `json:"parts"`
	Tables []copiedTable `json:"tables"`
}

type copiedTable struct {
	Name     string      `json:"name"`
	ID       api.TableID `json:"id"`
	Revision int64       `json:"revision,omitempty"` // 0 for a table without history
	Time     time.Time   `json:"time"`
}

type revision struct {
	Number int64     `json:"number"`
	Time   time.Time `json:"time,omitzero"`
	Client string    `json:"client,omitempty"`
	// Inexact means that Time is when the archiver read the changes, which were made at some time
	// before.
	Inexact bool `json:"inexact,omitempty"`
}

// trailer is the last line of a segment. Every restore reads the trailer of the newest segment,
// whichever moment it restores.
type trailer struct {
	Highest  int64 `json:"highest_revision"` // the highest revision of any table so far
	Settings int   `json:"settings_in"`      // number of the last segment with settings
}
