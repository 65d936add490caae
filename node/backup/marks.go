package backup

import (
	"context"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
)

// marksLevel is the feature level from which a cluster keeps Marks.
const marksLevel = 4

// Marks are what a cluster knows of its tables besides their contents. Earlier releases skip the revisions.
type Marks struct {
	ReadOnly []string      `json:"read_only,omitempty"` // tables, sorted
	Reached  []api.Reached `json:"reached,omitempty"`   // of the dropped tables
}

// readMarks returns nil if the cluster has none.
func (c *creation) readMarks(ctx context.Context) *Marks {
	m := &Marks{}
	for name, t := range c.view.tables {
		if t.ReadOnly {
			m.ReadOnly = append(m.ReadOnly, name)
		}
	}
	slices.Sort(m.ReadOnly)
	var err error
	if m.Reached, err = c.cl.Reached(ctx); err != nil && api.CodeOf(err) != api.CodeNotFound { // an older release has none
		c.o.warn("the backup lacks the revisions of dropped tables: %v", err)
	}
	if len(m.ReadOnly)+len(m.Reached) == 0 {
		return nil
	}
	return m
}

func (m *Marks) readOnly(table string) bool { return m != nil && slices.Contains(m.ReadOnly, table) }

// checkMarks refuses a cluster that would lose the marks of a restoration.
func (r *Restoration) checkMarks(ctx context.Context, cl *client.Client) error {
	if !slices.ContainsFunc(r.Sources, func(s Source) bool { return s.ReadOnly }) && len(r.Reached) == 0 {
		return nil
	}
	level, err := cl.Level(ctx)
	if err != nil && api.CodeOf(err) != api.CodeNotFound {
		return fmt.Errorf("ask for the feature level: %w", err)
	}
	if level.Level >= marksLevel {
		return nil
	}
	r.Reached = nil // such a cluster promises nothing for a dropped name
	if i := slices.IndexFunc(r.Sources, func(s Source) bool { return s.ReadOnly }); i >= 0 {
		return &api.Error{
			Code: api.CodeConflict, Message: fmt.Sprintf("table %s is read-only, which needs feature level %d", r.Sources[i].Name, marksLevel),
			Hint: "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or restore a writable copy with --table and --as",
		}
	}
	return nil
}

// reach raises the revisions of the names. It spares existing tables that are not restored, which would lose their past.
func (r *Restoration) reach(ctx context.Context, cl *client.Client) error {
	if len(r.Reached) == 0 {
		return nil
	}
	tables, err := cl.Tables(ctx)
	if err != nil {
		return fmt.Errorf("list the tables: %w", err)
	}
	spared := map[string]bool{}
	for _, t := range tables {
		spared[t.Name] = true
	}
	for _, s := range r.Sources {
		delete(spared, s.Name)
	}
	return cl.Reach(ctx, slices.DeleteFunc(slices.Clone(r.Reached), func(x api.Reached) bool { return spared[x.Table] }))
}
