package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"tidal/node/api"
	"tidal/node/client"
)

// ErrOccupied is wrapped by errors about a table that a restore would overwrite.
var ErrOccupied = errors.New("it holds other data")

// ErrLevel is wrapped by the error about a cluster whose feature level is too low for a restore.
var ErrLevel = errors.New("a restore needs feature level 5")

// RestoreLevel is the feature level that a restore needs. From it on, the metadata can close a table of either kind.
const RestoreLevel = 5

// Source is a table to restore.
type Source struct {
	Name     string // in the target cluster
	Replicas int    // 0: the default
	Rows     Rows   // read up to three times
	ReadOnly bool   // once it is complete
	Limits   api.TableLimits

	PreferredZones api.Zones

	// History is the setting of a history table, whose rows have heads. Only such a table has the next three fields.
	History  api.History
	Revision int64
	Time     time.Time       // at which the table had that revision; zero if unknown
	Leases   []api.LeaseTerm // sorted by id

	// Closed means that the rows are those of an unfinished restore, so the table stays closed.
	Closed bool
}

// Restored is the result for one table.
type Restored struct {
	Table   string `json:"table"`
	Written int64  `json:"written"` // rows
	Present int64  `json:"present"` // rows that an earlier run had written
	// Revision is the one at which this run opened a history table.
	Revision int64 `json:"revision,omitempty"`
	// Kept means that an earlier run had completed the table, so that this run did not read its rows.
	Kept bool `json:"kept,omitempty"`
}

// Restoration holds the tables and grants that a restore writes.
type Restoration struct {
	Sources  []Source
	Access   []api.Access
	Reached  []api.Reached // of dropped tables
	Defaults api.Defaults
	// OpensAccess lets clients without grants reach every table, as they did in the saved cluster. Without it, a
	// restore never opens a cluster that is closed.
	OpensAccess bool

	// ID names the restored data in up to 256 bytes, as the checksum of a backup does. The
	// tables remember it. While one of them is still closed, a restore with the same ID
	// leaves the complete tables alone, whatever clients have written to them. It may be empty.
	ID string
	// Continue leaves those tables alone even if no table is closed any more.
	Continue bool
}

// Restore creates and fills tables. A table may exist if it is empty or holds exactly the first rows of its source, as
// an interrupted restore leaves it. All tables are checked before the first write, and each is closed to clients until
// it is complete. A history table keeps the revisions of its rows, and opens at a revision that it never had. Grants are
// restored before the rows, for the clients that have none in the target.
//
// Restore calls first between its checks and its first write. That is the time for Certificates.Restore: a revoked key
// must not read a restored row. After an error, the results are those of the tables that are complete.
func Restore(ctx context.Context, cl *client.Client, c Restoration, progress Progress, first func(context.Context) error) ([]Restored, RestoredAccess, error) {
	var granted RestoredAccess
	cluster, err := readTargetCluster(ctx, cl)
	if err != nil {
		return nil, granted, err
	}
	loaders, err := c.checkTables(ctx, cl, cluster, progress.oneAtATime())
	if err != nil {
		return nil, granted, fmt.Errorf("nothing was written: %w", err)
	}
	if err = first(ctx); err != nil {
		return nil, granted, err
	}
	if err = c.reach(ctx, cl); err != nil {
		return nil, granted, err
	}
	others, own, err := splitAccess(ctx, cl, c.Access)
	if err == nil {
		err = granted.restore(ctx, cl, others)
	}
	if err == nil {
		err = c.restoreAccessDefault(ctx, cl)
	}
	if err != nil {
		return nil, granted, err
	}
	results, err := c.restoreTables(ctx, cl, loaders)
	if err == nil {
		err = granted.restore(ctx, cl, own)
	}
	return results, granted, err
}

// targetCluster describes the cluster at the start of a restore.
type targetCluster struct {
	level  uint64
	nodes  int
	tables map[string]api.Table
}

func readTargetCluster(ctx context.Context, cl *client.Client) (*targetCluster, error) {
	status, err := cl.FreshStatus(ctx)
	if err != nil {
		return nil, fmt.Errorf("list the tables: %w", err)
	}
	level, err := cl.Level(ctx)
	if err != nil {
		return nil, fmt.Errorf("ask for the feature level: %w", err)
	}
	cluster := &targetCluster{level: level.Level, nodes: len(status.Members), tables: map[string]api.Table{}}
	for _, t := range status.Tables {
		cluster.tables[t.Name] = t
	}
	return cluster, nil
}

// checkTables returns a loader for each source, after it has checked all of their targets.
func (r *Restoration) checkTables(ctx context.Context, cl *client.Client, cluster *targetCluster, progress Progress) ([]*loader, error) {
	if cluster.level < RestoreLevel {
		return nil, fmt.Errorf("%w, and the cluster is at level %d", ErrLevel, cluster.level)
	}

	unfinished := slices.ContainsFunc(r.Sources, func(s Source) bool {
		mark := cluster.tables[s.Name].Restore
		return mark.Closed && mark.ID == r.ID
	})

	var loaders []*loader
	for _, s := range r.Sources {
		l := &loader{
			Source:   s,
			cl:       cl,
			cluster:  cluster,
			progress: progress,
			id:       cmp.Or(r.ID, unnamedRestore),
			target:   cluster.tables[s.Name],
		}
		if err := l.check(ctx, unfinished || r.Continue); err != nil {
			return nil, fmt.Errorf("table %s: %w", s.Name, err)
		}
		loaders = append(loaders, l)
	}
	return loaders, nil
}

// restoreTables closes all tables, and then fills and opens them.
func (r *Restoration) restoreTables(ctx context.Context, cl *client.Client, loaders []*loader) ([]Restored, error) {
	incomplete := slices.DeleteFunc(slices.Clone(loaders), func(l *loader) bool { return !l.lacksRows() })
	if err := closeEach(ctx, incomplete, concurrentTables, (*loader).createClosed); err != nil {
		return nil, err
	}
	if err := closeEach(ctx, incomplete, 1, (*loader).markClosed); err != nil { // It may read the sources again.
		return nil, err
	}
	if err := closeEach(ctx, withHistory(incomplete), concurrentTables, (*loader).beginLoad); err != nil {
		return nil, err
	}

	// A table should open under the default limits.
	if err := r.restoreDefaults(ctx, cl); err != nil {
		return nil, err
	}
	return fillAndOpenTables(ctx, loaders, newPaces(cl.Table))
}

func withHistory(loaders []*loader) []*loader {
	return slices.DeleteFunc(slices.Clone(loaders), func(l *loader) bool { return l.History == "" })
}

// closeEach takes one step of closing for each table, up to sideBySide at a time. It begins no step after a failure.
func closeEach(ctx context.Context, loaders []*loader, sideBySide int, step func(*loader, context.Context) error) error {
	steps, unfailed := errgroup.WithContext(ctx)
	steps.SetLimit(sideBySide)

	for _, l := range loaders {
		steps.Go(func() error {
			err := unfailed.Err()
			if err == nil {
				err = step(l, ctx)
			}
			if err != nil {
				return fmt.Errorf("close table %s: %w", l.Name, err)
			}
			return nil
		})
	}
	return steps.Wait()
}
