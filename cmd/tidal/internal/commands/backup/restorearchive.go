package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/urfave/cli/v2"

	"tidal/cmd/tidal/internal/console"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/backup/moment"
	"tidal/node/backup/storage"
	"tidal/node/kit/fault"
	"tidal/node/kit/phrase"
)

// readTarget reads --to.
func readTarget(c *cli.Context, selected backup.Selection) (archive.Target, error) {
	if point, ok := archive.ParsePoint(c.String("to")); ok {
		return archive.Target{Point: point, Time: point.Time, Has: selected.Has}, nil
	}
	m, err := console.Moment(c, "to")
	target := archive.Target{Time: m.Time, Version: m.Version, Has: selected.Has}
	if m.Age != 0 {
		target.Time = time.Now().Add(-m.Age).Truncate(time.Millisecond)
	}
	if m.Revision != 0 {
		target.Version.Index = uint64(m.Revision)
	}
	if err == nil && target.Version.Index != 0 && len(selected.Only) != 1 {
		err = fault.WithHint(fault.Usagef("backup restore: --to %s is a moment of one table", c.String("to")), "name that table with --table, or give a time")
	}
	if err == nil && m.Version.Table != 0 && m.Version.Index == 0 {
		err = fault.Usagef("backup restore: no table has had version %s", m.Version)
	}
	return target, err
}

func (a *app) readOptions(from *storage.Storage, progress *console.ProgressLine) archive.ReadOptions {
	return archive.ReadOptions{Identities: from.Identities, Progress: progress.ShowBytes, Warn: func(message string) { a.Notef("warning: %s", message) }}
}

func (a *app) readArchive(c *cli.Context, from *storage.Storage, found *archive.Archive, target archive.Target, selected backup.Selection) (*archive.Snapshot, error) {
	// A snapshot has no trace of the excluded tables, so note each name that the archive asks about.
	var archivedTables sync.Map
	target.Has = func(table string) bool {
		archivedTables.Store(table, true)
		return selected.Has(table)
	}
	isArchived := func(table string) bool {
		_, found := archivedTables.Load(table)
		return found
	}

	progress := a.NewProgressLine()
	s, err := found.Prepare(c.Context, target, a.readOptions(from, progress))
	took := progress.End()
	if err != nil {
		return nil, prepareError(c, found, &target, fmt.Errorf("nothing was written: %w", err))
	}
	if err = cmp.Or(checkTables(s, selected.Only, commandLineOf(c)), selected.CheckExcluded(isArchived)); err != nil {
		s.Close()
		return nil, err
	}

	if !s.Time.IsZero() {
		a.Notef("the cluster at %s, from run %s; read and checked in %s", moment.Text(s.Time), s.Run, took)
	}
	if target.Time.IsZero() && target.Version.Index == 0 && !s.Closed {
		a.Notef("warning: that run is not closed: its archiver still runs, was killed, or its last segments are missing")
	}
	for _, dropped := range s.Dropped {
		if _, isCreatedAgain := s.Find(dropped.Table); isCreatedAgain {
			a.Notef("an earlier table with the name %s was dropped; its last moment is %s", dropped.Table, moment.Text(dropped.Last))
		} else {
			a.noteDropped(dropped)
		}
	}
	if s.Doubt != "" {
		a.Notef("warning: %s", s.Doubt)
	}
	return s, nil
}

// checkTables refuses a snapshot that lacks one of some tables, or has none at all.
func checkTables(s *archive.Snapshot, names []string, line commandLine) error {
	hint := "if a table was dropped, `" + line.forCommand("verify").String() + "` shows its last moment for --to; " +
		"if it was just created, name a later moment"
	if len(s.Dropped) > 0 && len(names) == 0 {
		hint = droppedHint(s.Dropped[0], line)
	}
	for _, name := range names {
		if _, found := s.Find(name); found {
			continue
		}
		text := fmt.Sprintf("the archive has no table %s at %s", name, moment.Text(s.Time))
		if i := slices.IndexFunc(s.Missing, func(g backup.Gap) bool { return g.Table == name }); i >= 0 {
			text += ": " + s.Missing[i].Reason
		}
		if i := slices.IndexFunc(s.Dropped, func(d archive.Dropped) bool { return d.Table == name }); i >= 0 {
			hint = droppedHint(s.Dropped[i], line)
		}
		return fault.WithHint(errors.New(text), hint)
	}
	if len(s.Tables) == 0 {
		return fault.WithHint(errors.New("the archive has no table to restore at "+moment.Text(s.Time)), hint)
	}
	return nil
}

func droppedHint(dropped archive.Dropped, line commandLine) string {
	line = line.with("table", dropped.Table).with("to", moment.Text(dropped.Last))
	return "table " + dropped.Table + " was dropped: restore it with `" + line.String() + "`"
}

func prepareError(c *cli.Context, found *archive.Archive, target *archive.Target, err error) error {
	unreachable, damaged := errors.AsType[*archive.UnreachableError](err)
	switch {
	case damaged && unreachable.Last.IsZero():
		return fault.WithHint(fault.WithCode(fault.Config, err), "no earlier moment can be restored; put the object back, if the bucket keeps versions")
	case damaged:
		return fault.WithHint(fault.WithCode(fault.Config, err),
			"for the last moment that can be restored, run `"+commandLineOf(c).with("to", moment.Text(unreachable.Last)).String()+"`")
	case !errors.Is(err, archive.ErrNoMoment):
		return storage.Explain(err)
	case target.Version.Index != 0:
		return fault.WithHint(fault.WithCode(fault.Config, err),
			"no history table "+c.StringSlice("table")[0]+" in it has had that version; check the name and the version with `tidal rows log`, or give a time")
	}
	status, failed := found.Status()
	if failed != nil || len(status.Periods) == 0 {
		return fault.WithHint(fault.WithCode(fault.Config, err), "it has no complete run: `"+commandLineOf(c).forCommand("status").String()+"` shows more")
	}
	hint := "it has the moments " + phrase.FirstFew(describePeriods(status.Periods)) + "; without --to, it is restored up to its end"
	if last := status.Runs[len(status.Runs)-1]; !last.Closed && target.Time.After(last.To) {
		hint += "; a running archiver stores that moment within a minute"
	}
	return fault.WithHint(fault.WithCode(fault.Config, err), hint)
}
