package backup

import (
	"sync"
	"time"

	"tidal/node/api"
)

// Format is the newest version of the file format that this release reads and writes.
const Format = readOnlyFormat

// The formats. A backup has the lowest that can hold it, so that earlier releases restore it if they can.
const (
	firstFormat    = 1
	historyFormat  = 2 // adds history tables and grants
	readOnlyFormat = 3 // adds read-only tables, grants on all tables, and the default of no access
)

// magic begins the first line of every version of the format.
const magic = `{"tidal_backup":`

// Header is the first line of a backup.
type Header struct {
	Format    int           `json:"tidal_backup"`
	Cluster   string        `json:"cluster"`
	ClusterID api.ClusterID `json:"cluster_id"`
	Created   time.Time     `json:"created"`
	Base      string        `json:"base,omitempty"` // checksum of the backup that an incremental one follows
	// Certificates is nil without automatic certificates and revocations. An incremental backup has all of it.
	Certificates *Certificates `json:"certificates,omitempty"`
	// Marks has the settings of the tables and the defaults. It may be nil. An incremental backup has all of it.
	Marks *Marks `json:"marks,omitempty"`
}

// firstLine is the header as it is stored.
type firstLine struct {
	Header

	Excluded []string `json:"excluded,omitempty"`
}

// TableHeader is the line before a table's rows.
type TableHeader struct {
	Name     string       `json:"table"`
	Replicas int          `json:"replicas"` // the table's setting; 0: the default
	Position api.Position `json:"position"` // of the last write that the rows reflect
	Node     string       `json:"node"`     // the node whose replica was read
	Time     time.Time    `json:"time"`
	// Incremental marks the lines as changes to the same table of the base.
	Incremental bool `json:"incremental,omitempty"`
	// Carried marks an incremental table that was not read. It has no changes, and the position and time of the base.
	Carried bool `json:"carried,omitempty"`
	// Scanned marks a table whose pages were read at different moments, all after Position.
	Scanned bool `json:"scanned,omitempty"`
	// History is the setting of a history table. Its rows have heads.
	History  api.History `json:"history,omitempty"`
	Revision int64       `json:"revision,omitempty"` // of a history table
	Leases   int         `json:"leases,omitempty"`   // lines between this one and the rows: all leases, also of an incremental table
	// Unswitched marks a replica that had not switched to history yet, so that Revision is only an upper bound. Only Create tells it.
	Unswitched bool `json:"-"`
}

// remark is a line that release 0.2.0 refuses, and so cannot take the backup for a complete one. It has one name.
type remark struct {
	Missing string `json:"missing,omitempty"`
	Stale   string `json:"stale,omitempty"`
	Discard string `json:"discard,omitempty"` // the table before this line broke off, and does not count
	Reason  string `json:"reason,omitempty"`
}

// TableList stands for the list of tables in a Gap: no quorum confirmed it, so it may lack the newest tables.
// It also stands for a part of the Header that could not be read.
const TableList = "*"

// Gap names a table that a backup lacks, or has only in an older state.
type Gap struct {
	Table  string `json:"table"` // or TableList
	Reason string `json:"reason"`
}

// trailer is the last line of a backup.
type trailer struct {
	SHA256 string `json:"sha256"` // of all lines before, uncompressed
}

// Table describes a table in a backup.
type Table struct {
	TableHeader

	Rows    int64 `json:"rows"`    // of an incremental table: the new and changed ones
	Deleted int64 `json:"deleted"` // rows deleted since the base
	Bytes   int64 `json:"bytes"`   // of keys and values

	discarded int // earlier attempts at this table in the file
}

func (t *Table) count(c *api.Change) {
	t.Bytes += int64(len(c.Key) + len(c.Value))
	if c.Delete {
		t.Deleted++
	} else {
		t.Rows++
	}
}

// Contents describes a backup.
type Contents struct {
	Header

	Tables []Table `json:"tables"` // sorted by name
	SHA256 string  `json:"sha256"` // identifies the backup
	Size   int64   `json:"size"`   // bytes of the file

	Missing  []Gap    `json:"missing,omitempty"`  // tables that could not be read; they make the backup partial
	Stale    []Gap    `json:"stale,omitempty"`    // tables that were read without a quorum
	Excluded []string `json:"excluded,omitempty"` // tables of the cluster that were not selected
	Trailing int64    `json:"trailing,omitempty"` // bytes after the backup's end, which are ignored

	Access []api.Access `json:"access,omitempty"` // the grants; all of them, also in an incremental backup

	terms map[string][]api.LeaseTerm // the leases of each table that has any
}

// setTerms records the leases of a table, in place of those of a discarded attempt.
func (c *Contents) setTerms(table string, terms []api.LeaseTerm) {
	if len(terms) == 0 {
		delete(c.terms, table)
		return
	}
	if c.terms == nil {
		c.terms = map[string][]api.LeaseTerm{}
	}
	c.terms[table] = terms
}

// record adds a remark about a missing or stale table.
func (c *Contents) record(r remark) {
	if r.Missing != "" {
		c.Missing = append(c.Missing, Gap{r.Missing, r.Reason})
	}
	if r.Stale != "" {
		c.Stale = append(c.Stale, Gap{r.Stale, r.Reason})
	}
}

// Progress periodically receives the number of completed rows of a table. It may be nil.
type Progress func(table string, rows int64)

// oneAtATime returns a Progress that is safe for concurrent use.
func (p Progress) oneAtATime() Progress {
	var mu sync.Mutex
	return func(table string, rows int64) {
		mu.Lock()
		defer mu.Unlock()
		p.report(table, rows)
	}
}

func (p Progress) report(table string, rows int64) {
	if p != nil {
		p(table, rows)
	}
}
