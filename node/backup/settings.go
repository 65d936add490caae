package backup

import (
	"cmp"
	"context"
	"slices"

	"tidal/node/api"
)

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
