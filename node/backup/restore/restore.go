package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
	"tidal/node/kit/plural"
)

// Restore is one restore into a running cluster. Its steps are ReadFiles or UseSnapshot, Plan, the steps that decide on
// revocations and grants, and then Run or Rehearse.
type Restore struct {
	Client  *client.Client
	OwnCert string // It is the path of the client's certificate, if it has one.
	HasTLS  bool
	Notes   phrase.Notes

	Selected backup.Selection
	As       string // It is another name for the only table, or "".
	Replicas int    // With 0, each table gets the count that it had.
	NoGrants bool
	Continue bool // See backup.Restoration.

	// These fields are set by the steps.
	Header backup.Header // Of an archive, it has only the cluster's name and id, its certificates and its marks.
	Origin string        // It is the checksum of the last file, or a value of --to that gives the same rows.
	Result Result
	// Shortfall is the error with which a restore ends that has written everything, if the backup lacks something.
	Shortfall error

	all      backup.Restoration
	savedAt  time.Time
	asOf     []time.Time      // Each source has the writes up to this time.
	rows     map[string]int64 // These totals are for the progress line. They may be estimates, or missing.
	archive  *archive.Archive // It is nil for files.
	target   target
	registry registry
}

// Plan decides which tables, defaults and certificates are restored, and under which names. Call ReadTarget first.
func (r *Restore) Plan() error {
	sources := r.all.Sources
	if r.As != "" && len(sources) != 1 {
		return fault.WithHint(fault.Usagef("backup restore: --as renames one table, and %d are selected", len(sources)), "select one with --table")
	}

	// The tables remember the restore's id. A table that gets another name also remembers its own, after a space.
	r.all.ID = r.Origin
	r.all.Continue = r.Continue
	if r.As != "" {
		r.all.ID += " " + sources[0].Name
		r.rows[r.As] = r.rows[sources[0].Name]
		sources[0].Name = r.As
	}
	for i := range sources {
		sources[i].Replicas = cmp.Or(r.Replicas, sources[i].Replicas)
	}

	if r.As != "" {
		new(backup.Marks).ApplyTo(&sources[0]) // A copy keeps only its replica count and its history.
	}

	if len(r.all.Access) > 0 && !r.RestoresAccess() {
		r.Notes.Notef("left out: the grants of %s", plural.Count(len(r.all.Access), "client"))
		r.all.Access = nil
	}

	r.registry = registry{cl: r.Client, ownCert: r.OwnCert}
	if len(r.Selected.Only) == 0 {
		r.registry.choose(&r.Header)
	}

	marks := r.Header.Marks
	if marks != nil {
		r.all.Reached = marks.Reached
	}
	if marks != nil && r.isOfWholeCluster() {
		r.all.Defaults = marks.Defaults
		r.all.Defaults.NoAccess = marks.Defaults.NoAccess && !r.NoGrants
	}
	return nil
}

func (r *Restore) isOfWholeCluster() bool { return len(r.Selected.Only) == 0 && r.As == "" }

// Sources returns the tables that the restore writes, in the order of its result.
func (r *Restore) Sources() []backup.Source { return r.all.Sources }

// Run writes the tables, the grants and the registry, and completes the result. explain gets the error of a write that has failed.
func (r *Restore) Run(ctx context.Context, progress phrase.Progress, explain func(error) error) error {
	for _, source := range r.all.Sources {
		progress.SetTotal(source.Name, r.rows[source.Name])
	}

	restored, granted, err := backup.Restore(ctx, r.Client, r.all, progress.Show, r.registry.restore)
	took := progress.End()
	if err != nil {
		return explain(fmt.Errorf("restore: %w", err))
	}
	r.Notes.Notef("restored %s in %s", plural.Count(len(restored), "table"), took)

	for i, t := range restored {
		if !t.Kept {
			continue
		}
		r.Notes.Notef("table %s was complete already, and keeps what clients have written since", t.Table)
		if restored[i].Present, err = countRows(ctx, r.all.Sources[i].Rows); err != nil {
			return fmt.Errorf("the restore is complete, but the backup's rows of table %s could not be counted: %w", t.Table, err)
		}
	}

	r.noteGrants(&granted)
	r.registry.report(ctx, r.Notes)
	r.setTables(restored)
	r.Result.Grants = granted
	return nil
}

// CountRows reads all rows, and fills the result of a rehearsal in.
func (r *Restore) CountRows(ctx context.Context) error {
	r.Result.DryRun = true
	r.setTables(make([]backup.Restored, len(r.all.Sources)))

	for i, source := range r.all.Sources {
		rows, err := countRows(ctx, source.Rows)
		if err != nil {
			return err
		}
		r.Result.Tables[i].Table = source.Name
		r.Result.Tables[i].Rows = rows
	}
	return nil
}

// errRehearsed stops a restore between its checks and its first write.
var errRehearsed = errors.New("the checks have passed")

// Rehearse runs the checks of a restore against the cluster, and writes nothing.
func (r *Restore) Rehearse(ctx context.Context) error {
	_, _, err := backup.Restore(ctx, r.Client, r.all, nil, func(ctx context.Context) error {
		if err := checkAdmin(ctx, r.Client); err != nil {
			return err
		}
		return cmp.Or(r.registry.spareOwnKey(), errRehearsed)
	})
	if !errors.Is(err, errRehearsed) {
		return fmt.Errorf("the backup can be read, but its restore into this cluster would fail: %w", err)
	}

	r.Notes.Notef("%s can be restored; nothing was written", plural.Count(len(r.all.Sources), "table"))
	return nil
}

func countRows(ctx context.Context, rows backup.Rows) (count int64, _ error) {
	for _, err := range rows {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return 0, err
		}
		count++
	}
	return count, nil
}

// checkAdmin tries a read that only an admin may make.
func checkAdmin(ctx context.Context, cl *client.Client) error {
	ctx, cancel := context.WithTimeout(ctx, api.Patience)
	defer cancel()
	if _, err := cl.Fetch(ctx, cl.Endpoints()[0], "/v1/node/config"); api.CodeOf(err) == api.CodeForbidden {
		return &api.Error{Code: api.CodeForbidden, Message: "a restore needs the role admin"}
	}
	return nil
}

// Result is the JSON output of `tidal backup restore`.
type Result struct {
	Tables  []Table               `json:"tables"`
	Missing []backup.Gap          `json:"missing,omitempty"`
	Stale   []backup.Gap          `json:"stale,omitempty"`
	LeftOut []backup.Gap          `json:"left_out,omitempty"`
	Grants  backup.RestoredAccess `json:"grants,omitzero"`
	Time    time.Time             `json:"time,omitzero"` // to which an archive was restored
	DryRun  bool                  `json:"dry_run,omitempty"`
}

// Table is the result for one table.
type Table struct {
	backup.Restored

	Rows int64     `json:"rows"`
	AsOf time.Time `json:"as_of"`       // up to which it has the writes
	Age  int64     `json:"age_seconds"` // from then to the present
}

// setTables records a result for each source.
func (r *Restore) setTables(results []backup.Restored) {
	r.Result.Tables = []Table{}
	for i, restored := range results {
		age := time.Since(r.asOf[i]) / time.Second
		r.Result.Tables = append(r.Result.Tables, Table{Restored: restored, Rows: restored.Written + restored.Present, AsOf: r.asOf[i], Age: int64(age)})
	}
}

func (r *Restore) noteGrants(g *backup.RestoredAccess) {
	if len(g.Restored) > 0 {
		r.Notes.Notef("restored the grants of %s", plural.Count(len(g.Restored), "client"))
	}
	if len(g.Kept) > 0 {
		r.Notes.Notef("these clients keep their grants in the cluster, which differ from the backup: %s", strings.Join(g.Kept, ", "))
	}
	if len(g.Unconfirmed) > 0 {
		r.Notes.Notef("warning: these nodes enforce the grants only once they have caught up: %s", strings.Join(g.Unconfirmed, ", "))
	}
}
