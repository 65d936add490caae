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

// Marks are what a cluster knows of its tables besides their contents. Earlier releases skip the revisions and the limits.
type Marks struct {
	ReadOnly []string      `json:"read_only,omitempty"` // tables, sorted
	Reached  []api.Reached `json:"reached,omitempty"`   // of the dropped tables

	Limits map[string]api.TableLimits `json:"limits,omitempty"` // of the tables that have any
}

// readMarks returns nil if the cluster has none.
func (c *creation) readMarks(ctx context.Context) *Marks {
	m := &Marks{Limits: map[string]api.TableLimits{}}
	for name, t := range c.view.tables {
		if t.ReadOnly {
			m.ReadOnly = append(m.ReadOnly, name)
		}
		if t.Limits != (api.TableLimits{}) {
			m.Limits[name] = t.Limits
		}
	}
	slices.Sort(m.ReadOnly)
	var err error
	if m.Reached, err = c.cl.Reached(ctx); err != nil && api.CodeOf(err) != api.CodeNotFound { // an older release has none
		c.o.warn("the backup lacks the revisions of dropped tables: %v", err)
	}
	if len(m.ReadOnly)+len(m.Reached)+len(m.Limits) == 0 {
		return nil
	}
	return m
}

func (m *Marks) readOnly(table string) bool { return m != nil && slices.Contains(m.ReadOnly, table) }

func (m *Marks) limits(table string) api.TableLimits {
	if m == nil {
		return api.TableLimits{}
	}
	return m.Limits[table]
}

// restoreMarks gives a table that is loaded its settings.
func (s *Source) restoreMarks(ctx context.Context, cl *client.Client) (err error) {
	if s.Limits != (api.TableLimits{}) {
		_, err = cl.SetLimits(ctx, s.Name, api.LimitsChange{TxnOps: &s.Limits.TxnOps, RequestBytes: &s.Limits.RequestBytes})
	}
	if err == nil && s.ReadOnly && !s.Closed {
		_, err = cl.SetReadOnly(ctx, s.Name, true)
	}
	return err
}

// checkMarks refuses a cluster that would lose the marks of a restoration.
func (r *Restoration) checkMarks(ctx context.Context, cl *client.Client) error {
	marked := slices.IndexFunc(r.Sources, func(s Source) bool { return s.ReadOnly || s.Limits != api.TableLimits{} })
	if marked < 0 && len(r.Reached) == 0 {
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
	if marked >= 0 {
		return &api.Error{
			Code: api.CodeConflict, Message: fmt.Sprintf("table %s is read-only or has limits, which needs feature level %d", r.Sources[marked].Name, marksLevel),
			Hint: "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or restore a copy without those settings with --table and --as",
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
