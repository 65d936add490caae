package backup

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"tidal/node/api"
	"tidal/node/backup"
	"tidal/node/backup/archive"
	"tidal/node/client"
	"tidal/node/kit/fault"
	"tidal/roll/contexts"
)

// restoreTarget is the cluster's record of earlier restores.
type restoreTarget struct {
	cluster   string // its name
	clusterID api.ClusterID
	isEmpty   bool // it has no table
	isClosed  bool // a client without grants reaches no table

	marks map[string]api.RestoreMark // of the tables that this command may write
}

func readRestoreTarget(c *cli.Context, cl *client.Client, selected selection) (restoreTarget, error) {
	target := restoreTarget{marks: map[string]api.RestoreMark{}}
	status, err := cl.FreshStatus(c.Context)
	if err != nil {
		return target, fmt.Errorf("list the tables: %w", err)
	}
	defaults, err := cl.Defaults(c.Context)
	if err != nil {
		return target, fmt.Errorf("ask for the defaults: %w", err)
	}
	target.cluster = status.Cluster
	target.clusterID = status.ClusterID
	target.isEmpty = len(status.Tables) == 0
	target.isClosed = defaults.NoAccess

	if c.IsSet("as") {
		selected = selection{only: []string{c.String("as")}}
	}
	for _, t := range status.Tables {
		wasRenamed := strings.Contains(t.Restore.ID, " ") // see restoreID
		if selected.has(t.Name) && wasRenamed == c.IsSet("as") {
			target.marks[t.Name] = t.Restore
		}
	}
	return target, nil
}

// restoreID returns the id that the tables remember. origin is a backup's checksum, or a value of --to.
// A table that gets another name also remembers its own.
func restoreID(c *cli.Context, origin string, sources []backup.Source) string {
	if c.IsSet("as") && len(sources) == 1 {
		return origin + " " + sources[0].Name
	}
	return origin
}

// earlierPoint returns the point of an archive from which an unfinished restore fills a table. If there
// is none and orFinished is true, it returns that of a finished restore.
func (t *restoreTarget) earlierPoint(found *archive.Archive, orFinished bool) (point archive.Point, ok bool) {
	for _, name := range slices.Sorted(maps.Keys(t.marks)) {
		origin, _, _ := strings.Cut(t.marks[name].ID, " ")
		candidate, valid := archive.ParsePoint(origin)
		switch {
		case !valid || !found.Has(candidate):
		case t.marks[name].Closed:
			return candidate, true
		case orFinished:
			point = candidate
			ok = true
		}
	}
	return point, ok
}

// continuation returns the command that continues a restore.
func (s *savedCluster) continuation(c *cli.Context) commandLine {
	line := commandLineOf(c)
	if s.archive != nil {
		line = line.with("to", s.origin)
	}
	return line.with("continue")
}

// occupiedHint returns the ways past a table that holds other data.
func (s *savedCluster) occupiedHint(c *cli.Context) string {
	const usual = "restore it under another name with --table and --as, leave it out with --exclude, or drop it first with `tidal tables remove`"
	line := commandLineOf(c).with("continue")
	ranBefore := slices.ContainsFunc(s.sources, func(source backup.Source) bool { return s.target.marks[source.Name].ID == s.id })
	if s.archive != nil && !ranBefore {
		var point archive.Point
		point, ranBefore = s.target.earlierPoint(s.archive, true)
		line = line.with("to", point.String())
	} else if s.archive != nil {
		line = line.with("to", s.origin)
	}
	if !ranBefore || c.Bool("continue") {
		return usual
	}
	return usual + "; to keep the tables of the earlier restore and add what it lacks, run `" + line.String() + "`"
}

// restoreError adds the exit code and the hint to the error of a restore.
func (s *savedCluster) restoreError(c *cli.Context, err error) error {
	switch {
	case errors.Is(err, backup.ErrOccupied):
		return fault.WithHint(fault.WithCode(fault.Refused, err), s.occupiedHint(c))
	case errors.Is(err, backup.ErrLevel):
		return fault.WithHint(fault.WithCode(fault.Refused, err), "run `tidal cluster finalize` first (it cannot be undone)")
	case api.CodeOf(err) == api.CodeNotEnoughNodes:
		return fault.WithHint(err, "start more nodes, or lower the count with --replicas")
	case c.Bool("dry-run"), fault.CodeOf(err) == fault.Auth, fault.CodeOf(err) == fault.Refused:
		return err
	}
	hint := "to continue, run `" + s.continuation(c).String() + "`"
	isPipe := func(path string) bool { return namesStream(path, 0) || isStream(path) }
	if slices.ContainsFunc(slices.Concat(c.Args().Slice(), c.StringSlice("identity")), isPipe) {
		hint += " with the same input in its pipes"
	}
	if remedy := contexts.HintOf(err); remedy != "" && api.CodeOf(err) != api.CodeOutcomeUnknown {
		hint = remedy + "; " + hint
	}
	return fault.WithHint(err, hint)
}
