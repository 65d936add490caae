package restore

import (
	"errors"
	"slices"
	"strings"

	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/storage"
	"tidal/node/kit/fault"
)

// ReadFiles takes the tables from a chain of backups. listHint says how to list them, in case one is not there.
func (r *Restore) ReadFiles(files backup.Chain, listHint string) error {
	sources, err := files.Sources(r.Selected.Only)
	if err != nil {
		return storage.Explain(fault.WithHint(err, listHint))
	}
	if err = r.Selected.CheckExcluded(files.Knows); err != nil {
		return err
	}
	backup.NoteLimits(r.Notes, files, r.Selected)

	last := files[len(files)-1]
	r.Header = last.Header
	r.Origin = last.SHA256
	r.savedAt = last.Created
	r.all.Access = last.Access
	r.all.Sources = slices.DeleteFunc(sources, func(s backup.Source) bool { return !r.Selected.Has(s.Name) })
	for _, source := range r.all.Sources {
		r.asOf = append(r.asOf, source.Time)
	}

	r.rows = map[string]int64{}
	for _, t := range last.Tables {
		if !t.Incremental {
			r.rows[t.Name] = t.Rows
		}
	}

	r.Result = Result{Missing: r.Selected.Gaps(last.Missing), Stale: r.Selected.Gaps(last.Stale), LeftOut: r.Selected.Gaps(files.LeftOut())}
	if len(r.Result.Missing) > 0 {
		r.Shortfall = backup.PartialError(last.Name, r.Result.Missing)
	}
	return nil
}

// UseSnapshot takes the tables from a snapshot of an archive.
func (r *Restore) UseSnapshot(from *archive.Archive, s *archive.Snapshot) {
	r.Header = backup.Header{Cluster: s.Cluster, ClusterID: s.ClusterID, Certificates: s.Certificates, Marks: s.Marks}
	r.Origin = s.Point.String()
	r.Result = Result{Time: s.Time, Missing: s.Missing, Stale: s.Stale()}
	r.Shortfall = resultOf(s)
	r.archive = from
	r.savedAt = s.Time
	r.all.Access = s.Access

	r.rows = map[string]int64{}
	for _, t := range s.Tables {
		r.all.Sources = append(r.all.Sources, t.Source)
		r.asOf = append(r.asOf, t.AsOf)
		r.rows[t.Name] = t.EstimatedRows
	}
}

// resultOf returns the result of a restore that has written all of a snapshot.
func resultOf(s *archive.Snapshot) error {
	if gaps := backup.DescribeGaps(slices.Concat(s.Missing, s.Stale())); len(gaps) > 0 {
		return fault.WithHint(fault.WithCode(fault.Degraded, errors.New("the archive does not have every table at that moment\n"+strings.Join(gaps, "\n"))),
			"a restore gives all that it has; --table with --to and that table's time gives an exact state")
	}
	if s.Doubt != "" {
		return fault.WithHint(fault.WithCode(fault.Degraded, errors.New("a wrong clock may have chosen the run: "+s.Doubt)),
			"check this machine's clock, and the restored rows; `tidal backup status` lists the runs")
	}
	return nil
}
