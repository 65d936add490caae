package archive

import (
	"cmp"
	"slices"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// The formats. An object has the lowest that can hold it, so that earlier releases read it if they can.
const (
	firstFormat = 1
	scanFormat  = 2 // of a segment with changes of tables without history
	format      = scanFormat
)

// wholeRun stands for any number of segments in manifest.Follows.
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

	Scans bool `json:"scans,omitempty"` // the segments follow the tables without history too
	// Follows has the number of the last segment of other runs at the start of this one. It orders runs without a clock.
	Follows map[string]int `json:"follows,omitempty"`
	Keys    []string       `json:"keys,omitempty"` // the first characters of the recipients

	// Release 0.5.0 wrote neither of these. Together they tell a run that has vanished from a pruned one.

	Runs []string `json:"runs,omitempty"`         // that the archive had at the start of this one, sorted
	Keep int64    `json:"keep_seconds,omitempty"` // the archiver's setting; 0: it deletes no run
}

// note is an archiver's report to a reader who has no key. Only the last note of a run counts, and no restore needs it.
type note struct {
	Format  int              `json:"tidal_archive_note"`
	Segment int              `json:"segment,omitempty"` // from which Oldest holds
	Oldest  lag              `json:"oldest,omitzero"`   // the table that is furthest behind in a partial segment
	Copies  map[string]int64 `json:"copies,omitempty"`  // the sizes of the parts that a restore needs besides the base
	// Bytes is the size of the first Counted segments together.
	Counted int    `json:"counted,omitempty"`
	Bytes   int64  `json:"bytes,omitempty"`
	Stalled string `json:"stalled,omitempty"` // why no segment is stored
	Fault   string `json:"fault,omitempty"`   // as in Verdict
	// Reached has the tables that have changed last. If the next base finds one of them further back,
	// the cluster went back in time between the runs.
	Reached map[api.TableID]tablePosition `json:"reached,omitempty"`
}

// tablePosition says how far a table has come. One of its fields is set.
type tablePosition struct {
	Revision uint64 `json:"revision,omitempty"` // of a history table
	Index    uint64 `json:"index,omitempty"`    // in the log of another table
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
	Table string    `json:"table"`
	Cause string    `json:"cause"`
	Since time.Time `json:"since,omitzero"` // the run has its writes up to then; zero: none of them
}

// isWhole reports whether the base can take the place of earlier ones.
func (m *manifest) isWhole() bool { return m.Tables > 0 && len(m.Missing) == 0 }

// mayLack reports whether a table that is not in the base may have existed before it.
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
	// Idle is the last time before this segment at which nothing had changed since the segment before.
	Idle time.Time `json:"idle_until,omitzero"`
	// Seal marks a segment that says nothing about the cluster. It proves that the segment before it exists.
	Seal bool `json:"seal,omitempty"`
}

// line is a line of a segment after its header. It has one field.
type line struct {
	Settings *Settings      `json:"settings,omitempty"`
	Copy     *tableCopy     `json:"copy,omitempty"`
	Table    api.TableID    `json:"table,omitempty"`    // the lines up to the next such line are about this table
	Revision *revision      `json:"revision,omitempty"` // its rows follow, and may continue under another such line
	Through  int64          `json:"through,omitempty"`  // this revision is complete
	Behind   *backup.Gap    `json:"behind,omitempty"`   // the table has not reached the segment's time
	Dropped  api.TableID    `json:"dropped,omitempty"`
	End      *trailer       `json:"end,omitempty"`
	Lease    *api.LeaseTerm `json:"-"` // that of the next row; as in a backup
	Row      *api.Change    `json:"-"` // as in a backup
}

// Settings are the state of a cluster besides its rows.
type Settings struct {
	Access       []api.Access           `json:"access,omitempty"`
	Marks        *backup.Marks          `json:"marks,omitempty"`
	Certificates *backup.Certificates   `json:"certificates,omitempty"`
	History      map[string]api.History `json:"history,omitempty"` // of each history table
}

// applyTo gives a source the settings of its table. The marks of releases up to 0.5.0 lack the history.
func (s *Settings) applyTo(source *backup.Source) {
	if source.History != "" {
		source.History = cmp.Or(s.History[source.Name], source.History)
	}
	s.Marks.ApplyTo(source)
}

// tableCopy describes a backup within a run: the base, or a later one of tables that the segments cannot follow.
type tableCopy struct {
	Parts  []part        `json:"parts"`
	Tables []copiedTable `json:"tables"`
}

type copiedTable struct {
	Name     string      `json:"name"`
	ID       api.TableID `json:"id"`
	Revision int64       `json:"revision,omitempty"` // 0: the table has no history
	Time     time.Time   `json:"time"`
}

type revision struct {
	Number int64     `json:"number"`
	Time   time.Time `json:"time,omitzero"`
	Client string    `json:"client,omitempty"`
	// Inexact means that Time is when the archiver read the changes, which were made at some time before.
	Inexact bool `json:"inexact,omitempty"`
}

// trailer is the last line of a segment. A restore of any moment reads that of the newest one.
type trailer struct {
	Highest  int64 `json:"highest_revision"` // of all tables, so far
	Settings int   `json:"settings_in"`      // number of the last segment with settings
}
