package archive

import (
	"time"

	"tidal/node/api"
	"tidal/node/backup"
)

// format is the version of manifests and segments.
const format = 1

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
}

// isWhole reports whether the base can take the place of earlier ones.
func (m *manifest) isWhole() bool { return m.Tables > 0 && len(m.Missing) == 0 }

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
}

// trailer is the last line of a segment. A restore of any moment reads that of the newest one.
type trailer struct {
	Highest  int64 `json:"highest_revision"` // of all tables, so far
	Settings int   `json:"settings_in"`      // number of the last segment with settings
}
