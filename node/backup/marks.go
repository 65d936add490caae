package backup

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"tidal/node/api"
	"tidal/node/client"
	"tidal/node/kit/progress"
)

// Marks are the facts that a cluster knows of its tables besides their contents.
type Marks struct {
	ReadOnly []string      `json:"read_only,omitempty"` // tables, sorted
	Reached  []api.Reached `json:"reached,omitempty"`   // of the dropped tables

	Limits   map[string]api.TableLimits `json:"limits,omitempty"` // of the tables that have any
	Zones    map[string]api.Zones       `json:"zones,omitempty"`  // likewise
	Defaults api.Defaults               `json:"defaults,omitzero"`

	// Replicas and History take precedence over a table's header, which in an archive may be a day
	// older. Releases up to 0.5.0 wrote neither.
	Replicas map[string]int         `json:"replicas,omitempty"` // of all tables; 0: the default
	History  map[string]api.History `json:"history,omitempty"`  // of the history tables
}

// readMarks returns nil if the cluster has none. After an error they lack Reached.
func (c *creation) readMarks(ctx context.Context, defaults api.Defaults) (*Marks, error) {
	m := &Marks{
		Limits:   map[string]api.TableLimits{},
		Zones:    map[string]api.Zones{},
		Replicas: map[string]int{},
		History:  map[string]api.History{},
		Defaults: defaults,
	}
	for _, setting := range tableSettings() {
		for _, t := range c.view.tables {
			setting.record(m, &t)
		}
	}
	slices.Sort(m.ReadOnly)
	var err error
	m.Reached, err = c.cl.Reached(ctx)
	if len(c.view.tables)+len(m.Reached) == 0 && defaults == (api.Defaults{}) {
		return nil, err
	}
	return m, err
}

// readDefaults returns none if no node answers. No table is read then either.
func (c *creation) readDefaults(ctx context.Context) (api.Defaults, error) {
	var failed error
	for _, s := range c.view.answering() {
		limited, cancel := progress.WithTimeout(ctx, api.Patience)
		body, err := c.cl.Fetch(limited, s.address, "/v1/cluster/defaults")
		cancel()
		if err == nil {
			var defaults api.Defaults
			err = json.Unmarshal(body, &defaults)
			return defaults, err
		}
		failed = err
	}
	return api.Defaults{}, failed
}

// ApplyTo replaces the settings of a source with those that the marks have for its name. Nil marks
// leave it only its replica count and its history.
func (m *Marks) ApplyTo(s *Source) {
	if m == nil {
		m = &Marks{}
	}
	for _, setting := range tableSettings() {
		setting.apply(m, s)
	}
}

// restoreAccessDefault sets what clients without grants reach.
func (r *Restoration) restoreAccessDefault(ctx context.Context, cl *client.Client) error {
	if !r.Defaults.NoAccess && !r.OpensAccess {
		return nil
	}
	if _, err := cl.SetDefaults(ctx, api.DefaultsChange{NoAccess: &r.Defaults.NoAccess}); err != nil {
		return fmt.Errorf("set the access of clients without grants: %w", err)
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

// tableSetting describes one setting of a table on its way from a cluster into a backup or an
// archive, and back. TestEveryFieldOfATableIsASettingOrKnownToBeNone fails if one is forgotten.
type tableSetting struct {
	field string // of api.Table
	// record copies the setting from a live table into the marks.
	record func(m *Marks, t *api.Table)
	// apply copies it from the marks into a source.
	apply func(m *Marks, s *Source)
	// restore gives it to the restored table. What the target has set itself is newer, and stays.
	restore func(ctx context.Context, l *loader) error
}

// tableSettings returns all settings, in the order in which a restore sets them.
func tableSettings() []tableSetting {
	return []tableSetting{replicasSetting(), historySetting(), limitsSetting(), zonesSetting(), readOnlySetting()}
}

func replicasSetting() tableSetting {
	return tableSetting{
		field: "WantedReplicas",
		record: func(m *Marks, t *api.Table) {
			if t.WantedReplicas != nil {
				m.Replicas[t.Name] = *t.WantedReplicas
			}
		},
		apply: func(m *Marks, s *Source) {
			if replicas, known := m.Replicas[s.Name]; known {
				s.Replicas = replicas
			}
		},
		restore: func(ctx context.Context, l *loader) error {
			hasDefault := l.target.WantedReplicas != nil && *l.target.WantedReplicas == 0
			canChange := l.Replicas <= l.cluster.nodes
			if l.Replicas == 0 || !hasDefault || !canChange {
				return nil
			}
			return l.cl.SetReplicas(ctx, l.Name, l.Replicas)
		},
	}
}

func historySetting() tableSetting {
	return tableSetting{
		field: "History",
		record: func(m *Marks, t *api.Table) {
			if t.History != "" {
				m.History[t.Name] = t.History
			}
		},
		apply: func(m *Marks, s *Source) {
			if s.History != "" { // rows that were read without their revisions make no history table
				s.History = cmp.Or(m.History[s.Name], s.History)
			}
		},
		restore: func(ctx context.Context, l *loader) error { return l.restoreHistory(ctx) },
	}
}

func limitsSetting() tableSetting {
	return tableSetting{
		field: "Limits",
		record: func(m *Marks, t *api.Table) {
			if t.Limits != (api.TableLimits{}) {
				m.Limits[t.Name] = t.Limits
			}
		},
		apply: func(m *Marks, s *Source) { s.Limits = m.Limits[s.Name] },
		restore: func(ctx context.Context, l *loader) (err error) {
			if limits := l.finalLimits(); limits != l.target.Limits {
				_, err = l.cl.SetLimits(ctx, l.Name, limits.Change())
			}
			return err
		},
	}
}

func zonesSetting() tableSetting {
	return tableSetting{
		field: "PreferredZones",
		record: func(m *Marks, t *api.Table) {
			if t.PreferredZones != "" {
				m.Zones[t.Name] = t.PreferredZones
			}
		},
		apply: func(m *Marks, s *Source) { s.PreferredZones = m.Zones[s.Name] },
		restore: func(ctx context.Context, l *loader) (err error) {
			if l.PreferredZones != "" && l.target.PreferredZones == "" {
				_, err = l.cl.SetPreferredZones(ctx, l.Name, l.PreferredZones)
			}
			return err
		},
	}
}

func readOnlySetting() tableSetting {
	return tableSetting{
		field: "ReadOnly",
		record: func(m *Marks, t *api.Table) {
			if t.ReadOnly {
				m.ReadOnly = append(m.ReadOnly, t.Name)
			}
		},
		apply: func(m *Marks, s *Source) { s.ReadOnly = slices.Contains(m.ReadOnly, s.Name) },
		restore: func(ctx context.Context, l *loader) (err error) {
			if l.ReadOnly && !l.Closed {
				_, err = l.cl.SetReadOnly(ctx, l.Name, true)
			}
			return err
		},
	}
}

// restoreHistory turns the table's history on, unless it has one or needs none.
func (l *loader) restoreHistory(ctx context.Context) error {
	if l.History == "" || l.target.History != "" {
		return nil
	}
	table, err := l.cl.SetHistory(ctx, l.Name, l.History)
	l.target.History = table.History
	return err
}

// finalLimits returns the limits of the restored table.
func (l *loader) finalLimits() api.TableLimits { return l.target.Limits.Or(l.Limits) }
