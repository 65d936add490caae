package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/unstable/progress"
)

// marksLevel is the feature level from which a cluster keeps Marks.
const marksLevel = 4

// Marks are what a cluster knows of its tables besides their contents. Earlier releases skip the revisions, the limits and the zones.
type Marks struct {
	ReadOnly []string      `json:"read_only,omitempty"` // tables, sorted
	Reached  []api.Reached `json:"reached,omitempty"`   // of the dropped tables

	Limits   map[string]api.TableLimits `json:"limits,omitempty"` // of the tables that have any
	Zones    map[string]api.Zones       `json:"zones,omitempty"`  // likewise
	Defaults api.Defaults               `json:"defaults,omitzero"`
}

// readMarks returns nil if the cluster has none. After an error they lack Reached.
func (c *creation) readMarks(ctx context.Context, defaults api.Defaults) (*Marks, error) {
	m := &Marks{Limits: map[string]api.TableLimits{}, Zones: map[string]api.Zones{}, Defaults: defaults}
	for name, t := range c.view.tables {
		if t.ReadOnly {
			m.ReadOnly = append(m.ReadOnly, name)
		}
		if t.Limits != (api.TableLimits{}) {
			m.Limits[name] = t.Limits
		}
		if t.PreferredZones != "" {
			m.Zones[name] = t.PreferredZones
		}
	}
	slices.Sort(m.ReadOnly)
	var err error
	if m.Reached, err = c.cl.Reached(ctx); api.CodeOf(err) == api.CodeNotFound { // an older release has none
		err = nil
	}
	if len(m.ReadOnly)+len(m.Reached)+len(m.Limits)+len(m.Zones) == 0 && defaults == (api.Defaults{}) {
		return nil, err
	}
	return m, err
}

// readDefaults returns none for a cluster of an older release, and if no node answers. No table is read then either.
func (c *creation) readDefaults(ctx context.Context) (api.Defaults, error) {
	var failed error
	for _, s := range c.view.answering() {
		limited, cancel := progress.WithTimeout(ctx, api.Patience)
		body, err := c.cl.Fetch(limited, s.address, "/v1/cluster/defaults")
		cancel()
		switch {
		case api.CodeOf(err) == api.CodeNotFound:
			return api.Defaults{}, nil
		case err == nil:
			var defaults api.Defaults
			err = json.Unmarshal(body, &defaults)
			return defaults, err
		}
		failed = err
	}
	return api.Defaults{}, failed
}

// ApplyTo replaces the settings of a source with those that the marks have for its name. Nil marks have none.
func (m *Marks) ApplyTo(s *Source) {
	if m == nil {
		m = &Marks{}
	}
	s.ReadOnly = slices.Contains(m.ReadOnly, s.Name)
	s.Limits = m.Limits[s.Name]
	s.PreferredZones = m.Zones[s.Name]
}

// liftLimits keeps the limits of the target from refusing the rows of the table.
func (l *loader) liftLimits(ctx context.Context) error {
	t, err := l.cl.Table(ctx, l.Name)
	if err != nil || t.InForce.Size+t.InForce.Writes+t.InForce.Reads == 0 {
		return err
	}
	l.lifted = true
	none := new(api.NoLimit)
	_, err = l.cl.SetLimits(ctx, l.Name, api.LimitsChange{Size: none, Writes: none, Reads: none})
	return err
}

// finalLimits returns the limits of the restored table. Those that the target has are newer than those of the backup.
func (l *loader) finalLimits() api.TableLimits {
	own, saved := l.own, l.Limits
	if own.Size == api.NoLimit && own.Writes == api.NoLimit && own.Reads == api.NoLimit && saved != (api.TableLimits{}) {
		own.Size, own.Writes, own.Reads = 0, 0, 0 // a run that was killed has left them lifted
	}
	return api.TableLimits{
		TxnOps: cmp.Or(own.TxnOps, saved.TxnOps), RequestBytes: cmp.Or(own.RequestBytes, saved.RequestBytes),
		Size: cmp.Or(own.Size, saved.Size), Writes: cmp.Or(own.Writes, saved.Writes), Reads: cmp.Or(own.Reads, saved.Reads),
		Keep: cmp.Or(own.Keep, saved.Keep),
	}
}

// finish gives a table that is loaded its settings.
func (l *loader) finish(ctx context.Context) (err error) {
	if limits := l.finalLimits(); l.lifted || limits != l.own {
		_, err = l.cl.SetLimits(ctx, l.Name, limits.Change())
	}
	if err == nil && l.PreferredZones != "" && l.ownZones == "" {
		_, err = l.cl.SetPreferredZones(ctx, l.Name, l.PreferredZones)
	}
	if err == nil && l.ReadOnly && !l.Closed {
		_, err = l.cl.SetReadOnly(ctx, l.Name, true)
	}
	return err
}

// checkMarks refuses a cluster that would lose the marks of a restoration.
func (r *Restoration) checkMarks(ctx context.Context, cl *client.Client) error {
	marked := slices.IndexFunc(r.Sources, func(s Source) bool { return s.ReadOnly || s.PreferredZones != "" || s.Limits != api.TableLimits{} })
	shared := r.Defaults != api.Defaults{} || slices.ContainsFunc(r.Access, func(a api.Access) bool { return a.HasAllTables() })
	if marked < 0 && len(r.Reached) == 0 && !shared {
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
			Code: api.CodeConflict, Message: fmt.Sprintf("table %s is read-only or has limits or preferred zones, which needs feature level %d", r.Sources[marked].Name, marksLevel),
			Hint: "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or restore a copy without those settings with --table and --as",
		}
	}
	if shared {
		return &api.Error{
			Code: api.CodeConflict, Message: fmt.Sprintf("the backup has defaults or a grant on all tables, which needs feature level %d", marksLevel),
			Hint: "upgrade all nodes and run `tidal cluster finalize` (it cannot be undone), or restore single tables with --table",
		}
	}
	return nil
}

// closeAccess restores the default that closes clients without grants out. A restore never opens a cluster that is closed.
func (r *Restoration) closeAccess(ctx context.Context, cl *client.Client) error {
	if !r.Defaults.NoAccess {
		return nil
	}
	if _, err := cl.SetDefaults(ctx, api.DefaultsChange{NoAccess: new(true)}); err != nil {
		return fmt.Errorf("close clients without grants out: %w", err)
	}
	return nil
}

// restoreDefaults sets the default limits and zones, unless the target has its own. Like its grants, those are newer.
func (r *Restoration) restoreDefaults(ctx context.Context, cl *client.Client) error {
	if r.Defaults.Limits == (api.TableLimits{}) && r.Defaults.PreferredZones == "" {
		return nil
	}
	have, err := cl.Defaults(ctx)
	if err != nil {
		return fmt.Errorf("ask for the defaults: %w", err)
	}
	limits := cmp.Or(have.Limits, r.Defaults.Limits)
	zones := cmp.Or(have.PreferredZones, r.Defaults.PreferredZones)
	if limits == have.Limits && zones == have.PreferredZones {
		return nil
	}
	if _, err = cl.SetDefaults(ctx, api.DefaultsChange{Limits: limits.Change(), PreferredZones: &zones}); err != nil {
		return fmt.Errorf("set the default limits and zones: %w", err)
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
